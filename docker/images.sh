#!/usr/bin/env bash
# Builds both images with buildah. In each, it runs the README's example and verifies a backup, as the image's user.
# usage: docker/images.sh      KATOMIC_STATIC=path does not compile
#
# It needs root, but neither a container engine nor a registry: debootstrap makes stand-ins for the two base images.
# Every step of the Dockerfile runs, except that the binary is compiled on this machine.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
[ $# = 0 ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
cd "$ROOT"
[ "$(id -u)" = 0 ] || die "debootstrap and buildah's chroot need root"
need buildah "apt-get install buildah"
need debootstrap "apt-get install debootstrap"
need jq "apt-get install jq"

program=${KATOMIC_STATIC:-$(docker/static.sh)}
debian=$COMPAT_CACHE/bookworm
if [ ! -e "$debian.complete" ]; then
  echo "== Debian's base system"
  rm -rf --one-file-system "$debian"
  mkdir -p "$debian"
  unshare --mount debootstrap --variant=minbase bookworm "$debian"
  rm "$debian"/var/cache/apt/archives/*.deb
  touch "$debian.complete"
fi

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-images.XXXXXX")
trap 'rm -rf --one-file-system "$dir"' EXIT
export BUILDAH_ISOLATION=chroot
buildah=(buildah --root "$dir/storage" --runroot "$dir/run" --storage-driver vfs)
base_of() { sed -n "s|^FROM \(.*\) AS $1\$|docker.io/library/\1|p" docker/Dockerfile; }

base=$("${buildah[@]}" from scratch)
"${buildah[@]}" add -q "$base" "$debian" /
"${buildah[@]}" config --env PATH=/usr/sbin:/usr/bin:/sbin:/bin "$base"
"${buildah[@]}" commit -q "$base" "$(base_of redpanda)"
"${buildah[@]}" copy -q "$base" /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
"${buildah[@]}" copy -q "$base" "$program" /compiled
"${buildah[@]}" config --env KATOMIC_STATIC=/compiled "$base"
"${buildah[@]}" commit -q --rm "$base" "$(base_of build)"

# check_image TAG [FLAG OF THE BUILD...]
check_image() {
  local container command
  echo "== $1"
  "${buildah[@]}" build --pull-never --format docker -f docker/Dockerfile --ignorefile docker/Dockerfile.dockerignore \
    -t "$1" "${@:2}" .
  container=$("${buildah[@]}" from --pull-never "$1")
  "${buildah[@]}" copy -q --chown 101:101 "$container" compat-tests/rust/wire/backup/sample /backup
  "${buildah[@]}" run "$container" /usr/bin/katomic backup verify --from /backup
  # `buildah run` applies the image's user and variables, but not its entry point.
  mapfile -t command < <("${buildah[@]}" inspect --type image "$1" | jq -r '.Docker.config | (.Entrypoint + .Cmd)[]')
  scripts/release/example.sh "${buildah[@]}" run "$container" "${command[@]}"
}
check_image katomic:latest
check_image katomic:redpanda --target redpanda
"${buildah[@]}" images --format '{{.Name}}:{{.Tag}} {{.Size}}' | grep katomic
echo "images: PASS"
