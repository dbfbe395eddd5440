#!/usr/bin/env bash
# Runs set-ups that were written for Redpanda on Katomic's image for them, and commits a transaction in each.
# usage: docker/setups/run.sh [SETUP...]      KATOMIC_BIN=path does not build
#
# It uses a Docker engine if one answers, and then needs the ports 8081, 8082, 9092, 19092, 29092, 39092 and 49092.
# Otherwise it needs root, and runs the image's files and entry points as processes, in namespaces of its own.
# The modules of Testcontainers need Go, Java with Maven, and Node.js.
# The last line is `setups: N passed, N failed (...)`.
set -euo pipefail
. "$(dirname "$0")/../../compat-tests/lib.sh"
[[ ${1:-} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
here=$ROOT/docker/setups

need openssl "apt-get install openssl"
python=$(venv_of "$here")
export PYTHONPATH=$ROOT/scripts/lib

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-setups.XXXXXX")
tag=
finish() {
  [ -z "$tag" ] || docker image rm -f "$tag" "$tag-files" >/dev/null 2>&1 || true
  rm -rf "$dir"
}
trap finish EXIT
trap 'exit 130' INT TERM

program=$(katomic_bin)
install -D "$program" "$dir/image/usr/bin/katomic"
if docker info >/dev/null 2>&1; then
  tag=katomic-setups-$$
  tar -C "$dir" -c image | docker import - "$tag-files" >/dev/null
  docker build -q -f "$ROOT/docker/Dockerfile" --target redpanda --build-arg FILES="$tag-files" -t "$tag" "$ROOT" >/dev/null
  "$python" -B "$here/main.py" --dir "$dir" --image "$tag" "$@"
else
  [ "$(id -u)" = 0 ] || die "no Docker engine answers, and running the set-ups as processes needs root"
  need ip "apt-get install iproute2"
  need curl "apt-get install curl"
  need nsenter "apt-get install util-linux"
  "$ROOT/docker/redpanda/install.sh" "$dir/image"
  "$python" -B "$here/main.py" --dir "$dir" "$@"
fi
