#!/usr/bin/env bash
# Writes the release archives for Linux and their SHA256SUMS to target/dist. It unpacks each archive, and runs the
# README's example on its binary, under qemu-user if that is for another processor.
# usage: scripts/release.sh [--tag TAG] [x86_64] [aarch64]    both by default
#
#   --tag   fails unless TAG is `v` and the version in Cargo.toml
#
# It runs on Debian or Ubuntu, whose packages provide the cross compiler and the C library's licence.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
cd "$ROOT"
umask 022
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
arches=()
while [ $# -gt 0 ]; do
  case $1 in
    --tag) [ "${2:-}" = "v$version" ] || die "the tag '${2:-}' is not v$version, the version in Cargo.toml"; shift ;;
    x86_64 | aarch64) arches+=("$1") ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/release.sh >&2; exit 2 ;;
  esac
  shift
done
[ ${#arches[@]} -gt 0 ] || arches=(x86_64 aarch64)
grep -qxF "## $version" docs/reference/CHANGELOG.md || die "docs/reference/CHANGELOG.md has no section for $version"
need cargo "the Rust toolchain (README.md)"
need python3 "apt-get install python3 python3-venv"
need ip "apt-get install iproute2"
for arch in "${arches[@]}"; do
  [ "$arch" != "$(uname -m)" ] || continue
  need "$arch-linux-gnu-gcc" "apt-get install gcc-${arch/_/-}-linux-gnu"
  need "qemu-$arch" "apt-get install qemu-user"
  [ -d "$(rustc --print target-libdir --target "$arch-unknown-linux-gnu")" ] ||
    die "Rust's library for $arch is missing; install it with: rustup target add $arch-unknown-linux-gnu"
done

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-release.XXXXXX")
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/dist" "$dir/unpacked"

# lay_out PREFIX ARCH [EMULATOR]: the files of one archive, as they are installed below /usr.
lay_out() {
  local share=$1/share katomic=("${@:3}" "$1/bin/katomic") program
  program=$(docker/static.sh "$2")
  ! grep -q NEEDED <(readelf --dynamic "$program") || die "$program is not static"
  install -D "$program" "$1/bin/katomic"
  install -D -m 644 -t "$1/lib/systemd/system" docker/katomic.service
  install -D -m 644 -t "$share/doc/katomic" LICENSE README.md docs/reference/CHANGELOG.md docs/katomic.toml
  python3 -B scripts/release/licences.py "$2-unknown-linux-gnu" >"$share/doc/katomic/LICENSE.crates"
  cat /usr/share/doc/libc6/copyright /usr/share/common-licenses/LGPL-2.1 >"$share/doc/katomic/LICENSE.glibc"
  mkdir -p "$share"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  "${katomic[@]}" completions bash >"$share/bash-completion/completions/katomic"
  "${katomic[@]}" completions zsh >"$share/zsh/vendor-completions/_katomic"
  "${katomic[@]}" completions fish >"$share/fish/vendor_completions.d/katomic.fish"
  "${katomic[@]}" man --dir "$share/man/man1"
}

for arch in "${arches[@]}"; do
  name=katomic-$version-linux-$arch emulator=()
  [ "$arch" = "$(uname -m)" ] || emulator=("qemu-$arch")
  echo "== $name"
  lay_out "$dir/$name" "$arch" "${emulator[@]}"
  tar -C "$dir" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$(git log -1 --format=%ct)" \
    -czf "$dir/dist/$name.tar.gz" "$name"
  tar -C "$dir/unpacked" -xf "$dir/dist/$name.tar.gz"
  scripts/release/binary.sh "$dir/unpacked/$name/bin/katomic" "${emulator[@]}"
done

(cd "$dir/dist" && sha256sum -- *.tar.gz >SHA256SUMS)
out=${CARGO_TARGET_DIR:-target}/dist
rm -rf "$out"
mv "$dir/dist" "$out"
echo "release: PASS ${#arches[@]} archives in $out"
