#!/usr/bin/env bash
# Installs the current commit outside the checkout, from its package and from a git URL, and checks both binaries.
# usage: scripts/release/installs.sh
set -euo pipefail
. "$(dirname "$0")/../../compat-tests/lib.sh"
[ $# = 0 ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
cd "$ROOT"
# The installs share the release build's dependencies.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-installs.XXXXXX")
# Cargo would take the package's build for that of the checkout.
trap 'rm -rf "$dir"; cargo clean -q --release --package katomic --manifest-path "$ROOT/Cargo.toml"' EXIT

cargo package --locked --no-verify --target-dir "$dir"
commit=$(git rev-parse HEAD)
cd "$dir"
tar -xmf package/katomic-*.crate
cargo install --locked --root from-package --path katomic-*
"$ROOT/scripts/release/binary.sh" from-package/bin/katomic
cargo install --locked --root from-git --git "file://$ROOT" --rev "$commit" katomic
"$ROOT/scripts/release/binary.sh" from-git/bin/katomic
echo "installs: PASS"
