#!/usr/bin/env bash
# Checks the dependencies against deny.toml. Never writes to the tree.
# usage: scripts/deny.sh [--advisories]
#
# Without a flag: licences, banned crates and sources, as in scripts/check.sh.
#   --advisories   known vulnerabilities and yanked crates. It fetches the RustSec database from GitHub, and fails if it
#                  cannot. Its result changes without a commit, so it is not in the gate. Run it before a release.
set -euo pipefail
cd "$(dirname "$0")/.."

case "$*" in
  '') checks=(licenses bans sources) ;;
  --advisories) checks=(advisories) ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
if ! cargo deny --version >/dev/null 2>&1; then
  echo "missing: cargo-deny, 0.19 or later. Install conda-forge's package cargo-deny, or run: cargo install --locked cargo-deny" >&2
  exit 1
fi
cargo deny --locked check "${checks[@]}"
[ $# = 1 ] || echo "advisories are not checked here; run: scripts/deny.sh --advisories"
