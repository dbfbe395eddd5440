#!/usr/bin/env bash
# Runs the checks of docs/testing.md. It builds, starts and stops what they need, on loopback only.
# usage: scripts/test.sh [--extended | --full | --only STAGE... | --list]
#
# Without a flag it runs the gate: linters, unit and wire tests, and short runs of clients and faults.
#   --extended   the simulator, and on optimised builds all clients, faults, failover, security, backup and applications
#   --full       both, and then the long checks, for many hours. UPGRADE_FROM names another build to upgrade from.
#   --only       these stages, of any tier
#   --list       prints the tier, name and command of every stage
#
# After an interruption or a failure, --extended and --full resume where they stopped, if the tree is unchanged.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/test/runner.sh
. scripts/test/stages.sh

tiers='' chosen=()
case "$*" in
  '') tiers=gate ;;
  --extended) tiers=extended ;;
  --full) tiers='gate extended full' ;;
  '--only '?*) chosen=("${@:2}") ;;
  --list) list_stages; exit ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/test.sh >&2; exit 2 ;;
esac
for name in "${chosen[@]}"; do
  [ -n "${tier_of[$name]:-}" ] || { echo "no such stage: $name. scripts/test.sh --list names them." >&2; exit 2; }
done
for name in "${stages[@]}"; do
  [[ $tiers != *${tier_of[$name]}* ]] || chosen+=("$name")
done

need() { # command, how to get it
  command -v "$1" >/dev/null || { echo "missing: $1. Install it with: $2" >&2; exit 1; }
}
# A single stage reports what it lacks itself.
if [ -n "$tiers" ]; then
  need cargo "your Rust toolchain (rustup), 1.95 or later"
  need cc "apt-get install gcc"
  need make "apt-get install make"
  need curl "apt-get install curl"
  need jq "apt-get install jq"
  need java "apt-get install openjdk-17-jdk-headless"
  need mvn "apt-get install maven"
  need go "your Go toolchain, 1.26 or later"
  need python3 "apt-get install python3 python3-venv"
  [ "$tiers" = gate ] || need node "your Node.js, 20 or later"
  [ "$tiers" = gate ] || need npm "it comes with Node.js"
  need openssl "apt-get install openssl"
  need cargo-deny "cargo install --locked cargo-deny"
  need shellcheck "apt-get install shellcheck"
  [ "$tiers" = gate ] || need valgrind "apt-get install valgrind"
  [[ $tiers != *full ]] || need strace "apt-get install strace"
  [[ $tiers != *full ]] || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ||
    { echo "missing: PostgreSQL. Install it with: apt-get install postgresql" >&2; exit 1; }
  [[ $tiers != *full ]] || cc -E - <<<'#include <librdkafka/rdkafka.h>' >/dev/null 2>&1 ||
    { echo "missing: librdkafka's header. Install it with: apt-get install librdkafka-dev" >&2; exit 1; }
  python3 -c 'import ensurepip, venv' 2>/dev/null || { echo "missing: Python's venv. Install it with: apt-get install python3-venv" >&2; exit 1; }
fi

passed=
if [[ $tiers = *extended* ]]; then
  changes=$({ git diff HEAD; git ls-files -z --others --exclude-standard | xargs -0r cksum; } | cksum | cut -d ' ' -f 1)
  passed=$target/test/$(git rev-parse HEAD)-$changes
fi
run_stages "$passed" "${chosen[@]}"
