#!/usr/bin/env bash
# Runs the simulator: real nodes in virtual time (docs/testing.md).
#
#   scripts/sim.sh                            the scenarios and 200 seeds, as CI does
#   scripts/sim.sh COUNT [FROM]               COUNT seeds, from seed FROM (default 0), on all cores
#   scripts/sim.sh --seed N                   replays one seed, and prints all that happens
#   scripts/sim.sh --real [COUNT] [FROM]      seeded faults on real threads and sockets, in real time (src/log/tests/lossy);
#                                             100 seeds by default, SIM_JOBS=6 at a time, about 6 s each
set -euo pipefail
cd "$(dirname "$0")/.."

sim=(cargo test --locked --profile sim --features simulation --test sim --)
case ${1:-} in
  '') "${sim[@]}" ;;
  --seed) SIM_SEED=${2:?which seed} "${sim[@]}" seeds::one_seed --exact --ignored --nocapture ;;
  --real) SIM_COUNT=${2:-100} SIM_FROM=${3:-0} SIM_JOBS=${SIM_JOBS:-6} cargo test --locked --lib lossy::many_seeds -- --ignored ;;
  [0-9]*) SIM_COUNT=$1 SIM_FROM=${2:-0} "${sim[@]}" seeds::many_seeds --exact --ignored ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
