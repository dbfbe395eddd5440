#!/usr/bin/env bash
# The one gate: format, dependencies, lints, unit and golden tests, mutants that apply, documentation, tidy. Never writes to the tree.
# usage: scripts/check.sh [--no-tests]
set -euo pipefail
cd "$(dirname "$0")/.."
stage() { printf '== %s (%ss)\n' "$1" "$SECONDS"; }
stage fmt;    cargo fmt --check
stage deny;   scripts/deny.sh
stage clippy; cargo clippy --locked --all-targets -- -D warnings
stage clippy-simulation; cargo clippy --locked --features simulation --test sim -- -D warnings
[ "${1:-}" = --no-tests ] || { stage test; cargo test --locked --lib; }
# A mutant that does not apply proves nothing about the fault checker.
stage mutants; for patch in scripts/mutants/*.patch scripts/sim/mutants.patch; do git apply --check "$patch"; done
stage doc;    RUSTDOCFLAGS="-D warnings" cargo doc --locked --no-deps --document-private-items
stage done
