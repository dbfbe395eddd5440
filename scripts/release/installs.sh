#!/usr/bin/env bash
# Installs the current commit outside the checkout, from its package and from a git URL, and checks both binaries.
# usage: scripts/release/installs.sh [--debug]    debug builds are quicker, but their size is not checked
set -euo pipefail
. "$(dirname "$0")/../../compat-tests/lib.sh"
case $* in
  '') profile=release ;;
  --debug) profile=dev ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
cd "$ROOT"
# The installs share the checkout's built dependencies.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-installs.XXXXXX")
# Cargo would take the package's build for that of the checkout.
trap 'cd "$ROOT"; rm -rf "$dir"; cargo clean -q --profile "$profile" --package katomic' EXIT

# check_install ROOT SOURCE...
check_install() {
  cargo install --locked --profile "$profile" --root "$@"
  if [ "$profile" = release ]; then
    "$ROOT/scripts/release/binary.sh" "$1/bin/katomic"
  else
    "$ROOT/scripts/release/example.sh" "$1/bin/katomic" serve
  fi
}

cargo package --locked --no-verify --target-dir "$dir"
commit=$(git rev-parse HEAD)
cd "$dir"
tar -xmf package/katomic-*.crate
check_install "$dir/from-package" --path katomic-*
check_install "$dir/from-git" --git "file://$ROOT" --rev "$commit" katomic
echo "installs: PASS"
