#!/usr/bin/env bash
# Runs the simulator: real nodes in virtual time (docs/internals/testing.md).
#
#   scripts/sim.sh [--tests FILTER...]        the scenarios, 200 seeds and half as many walks; or only some tests
#   scripts/sim.sh --short [COUNT]            the same with 50 or COUNT seeds, on the dependencies of the debug build
#   scripts/sim.sh COUNT [FROM]               COUNT seeds, from seed FROM (default 0), on all cores
#   scripts/sim.sh --seed N                   replays one seed, and prints all that happens
#   scripts/sim.sh --walk [COUNT] [FROM]      the operator's walk; 2,000 seeds by default
#   scripts/sim.sh --walk-seed N [SKIPPED]    replays one walk, without the steps that a failure's message leaves out
#   scripts/sim.sh --walk-real [COUNT] [FROM] the walk on real processes; 100 seeds by default, SIM_JOBS=4 at a time
#   scripts/sim.sh --mutants [NAME...]        checks that the bugs of scripts/sim/mutants.patch are found
#   scripts/sim.sh --real [COUNT] [FROM]      seeded faults on real threads and sockets, in real time (src/log/tests/lossy);
#                                             100 seeds by default, SIM_JOBS=6 at a time, about 6 s each
set -euo pipefail
cd "$(dirname "$0")/.."

# Builds a copy of the sources with the patch, and prints the path of the test program.
build_mutants() {
  local target tree
  target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
  tree=$target/sim-mutants
  rm -rf "$tree" && mkdir -p "$tree"
  git ls-files -z -- Cargo.toml Cargo.lock src compat-tests/rust/wire | tar --null -T - -cf - | tar -xmf - -C "$tree"
  patch -s -p1 -d "$tree" <scripts/sim/mutants.patch
  # With a version of its own, the copy shares the dependencies' builds but never replaces the real sources' build.
  sed -i 's/^version = "\(.*\)"/version = "\1-mutants"/' "$tree/Cargo.toml"
  cargo test --manifest-path "$tree/Cargo.toml" --target-dir "$target" --profile "${MUTANTS_PROFILE:-fast}" \
    --features simulation --test sim --no-run --message-format json-render-diagnostics | sed -n 's/.*"executable":"\([^"]*\/sim-[^"]*\)".*/\1/p'
}

# Runs the test program with these arguments. If it fails, prints the first line of the reason.
finds() {
  local output
  output=$(RUST_BACKTRACE=0 SIM_VERBOSE=0 "$@" 2>&1) || { grep -m 1 -A 1 'panicked at' <<<"$output" | tail -n 1 | cut -c 1-140; return 0; }
  return 1
}

# Tries each mutant on the scenarios of leader changes and budgets, then on the first 200 seeds. If its name says so, it
# gets the scenarios of the standby, or the seeds of the walk.
mutants() {
  local program names=("$@") name scenarios seed reason missed=0
  program=$(build_mutants)
  [ -x "$program" ] || exit 2
  [ $# -gt 0 ] || mapfile -t names < <(sed -n '/^diff/q; s/^\([a-z-]*\)   .*/\1/p' scripts/sim/mutants.patch)
  if finds "$program" scenarios::terms scenarios::standby; then echo "the scenarios fail without a mutant"; exit 2; fi
  for name in "${names[@]}"; do
    export KATOMIC_MUTANT=$name
    if [[ $name == walk-* ]]; then export SIM_WALK=0; else unset SIM_WALK; fi
    if [[ $name == standby-* ]]; then scenarios=(scenarios::standby); else scenarios=(scenarios::terms scenarios::budgets); fi
    if reason=$(finds "$program" "${scenarios[@]}"); then echo "$name: caught by a scenario: $reason"; continue; fi
    for seed in {0..199}; do
      if reason=$(SIM_SEED=$seed finds "$program" seeds::one_seed --ignored --nocapture); then
        echo "$name: caught by seed $seed: $reason"
        continue 2
      fi
    done
    echo "$name: MISSED"
    missed=$((missed + 1))
  done
  echo "simulator mutants: $((${#names[@]} - missed)) of ${#names[@]} were caught"
  [ "$missed" = 0 ]
}

sim=(cargo test --locked --profile fast --features simulation --test sim --)
case ${1:-} in
  '' | --tests) "${sim[@]}" "${@:2}" ;;
  --short) SIM_COUNT=${2:-50} cargo test --locked --features simulation --test sim \
    --config profile.dev.package.katomic.opt-level=1 --config profile.dev.package.katomic.codegen-units=16 ;;
  --seed) SIM_SEED=${2:?which seed} "${sim[@]}" seeds::one_seed --ignored --nocapture ;;
  --walk) SIM_WALKS=${2:-2000} SIM_FROM=${3:-0} "${sim[@]}" seeds::operators_walks ;;
  --walk-seed) SIM_SEED=${2:?which seed} SIM_WALK=${3:-0} "${sim[@]}" seeds::one_seed --ignored --nocapture ;;
  --walk-real) SIM_WALKS=${2:-100} SIM_FROM=${3:-0} cargo test --locked --test wire operator::seeded_walks ;;
  --mutants) shift; mutants "$@" ;;
  --real) SIM_COUNT=${2:-100} SIM_FROM=${3:-0} SIM_JOBS=${SIM_JOBS:-6} cargo test --locked --lib lossy::many_seeds -- --ignored ;;
  [0-9]*) SIM_COUNT=$1 SIM_FROM=${2:-0} "${sim[@]}" seeds::many_seeds --ignored ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
