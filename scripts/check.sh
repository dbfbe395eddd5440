#!/usr/bin/env bash
# Checks the Rust sources. Never writes to the tree.
# usage: scripts/check.sh [--no-tests | CHECK...]
#
# The checks, all of which run by default: fmt, deny, clippy, clippy-simulation, test, mutants, doc.
set -euo pipefail
cd "$(dirname "$0")/.."
case "$*" in
  '') set -- fmt deny clippy clippy-simulation test mutants doc ;;
  --no-tests) set -- fmt deny clippy clippy-simulation mutants doc ;;
esac
for check in "$@"; do
  printf '== %s (%ss)\n' "$check" "$SECONDS"
  case $check in
    fmt) cargo fmt --check ;;
    deny) scripts/deny.sh ;;
    clippy) cargo clippy --locked --all-targets -- -D warnings ;;
    clippy-simulation) cargo clippy --locked --features simulation --test sim -- -D warnings ;;
    test) cargo test --locked --lib ;;
    # A mutant that does not apply proves nothing about the fault checker.
    mutants) for patch in scripts/mutants/*.patch scripts/sim/mutants.patch; do git apply --check "$patch"; done ;;
    doc) RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --document-private-items ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/check.sh >&2; exit 2 ;;
  esac
done
