#!/usr/bin/env bash
# Builds the static binary of the images and the release archives, and prints its path.
# usage: docker/static.sh [x86_64 | aarch64]    by default for this machine; STATIC_PROFILE=fast is for quick tests
set -euo pipefail
cd "$(dirname "$0")/.."
arch=${1:-$(uname -m)} profile=${STATIC_PROFILE:-release}
out=$(realpath -m "${CARGO_TARGET_DIR:-target}")
built=$out/$profile/katomic cross=() objcopy=objcopy
if [ "$arch" != "$(uname -m)" ]; then
  target=$arch-unknown-linux-gnu objcopy=$arch-linux-gnu-objcopy
  built=$out/$target/$profile/katomic cross=(--target "$target" --config "target.$target.linker='$arch-linux-gnu-gcc'")
fi
# Static with glibc, whose resolver reads /etc/hosts and asks DNS without any other file. Only the link needs the flag,
# so the library and the dependencies are those of the ordinary release build.
cargo rustc --locked --profile "$profile" --bin katomic "${cross[@]}" -- -C target-feature=+crt-static >&2
install -D "$built" "$out/static/$arch/katomic"
# The compiler's labels of exception tables and constants take 1.5 MB, and no backtrace shows them.
"$objcopy" --wildcard --strip-symbol='GCC_except_table*' --strip-symbol='anon.*' "$out/static/$arch/katomic"
echo "$out/static/$arch/katomic"
