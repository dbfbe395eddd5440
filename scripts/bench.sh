#!/usr/bin/env bash
# Measures Katomic (fsync on, release build) in turns against Apache Kafka, and against a server that does the least
# possible work. One run, one machine: read the ratios, not the absolute times.
#
# usage: scripts/bench.sh [--nodes 1|3] [--quick|--full] [--rounds N] [--duration SECONDS] [--warmup SECONDS]
#                         [--only STAGES] [--resume [DIR]] [--keep]
#
#   --quick     one round of 4 s each after a short warm-up: shows that every stage works, measures nothing
#   --full      rounds of 20 s after 20 s of warm-up, as long as the targets were measured
#   --only      of the stages, separated by commas (default: all). One node: plain fsync floor checks flat recovery
#               (flat stores 21 GB and needs 28 GB of free disk). Three nodes: plain fsync tuned tv1 floor checks flat fused
#   --resume    goes on with a run that was broken off, the newest or that in DIR, with its options: what gave figures stays
#
# Uses the driver in scripts/bench/driver, the Kafka launcher in compat-tests/kafka and the minimal server in scripts/bench/floor.
# BENCH_TOOLS can name a folder with other copies of them, as yardstick/, peers/kafka/ and floor/.
#
# Output: target/bench/<time>/ with each run's JSON lines; the table at
# the end holds the worst round of each ratio, the targets, and a verdict; under a must that is missed stand its rounds, with the
# share of the cores that a virtual machine's host took in each. BENCH_KATOMIC_PORT and BENCH_KAFKA_PORT move the ports,
# KATOMIC_BIN=path does not build.
set -euo pipefail
cd "$(dirname "$0")/.."

given="$*" nodes=1 rounds=3 duration=10 warmup=12 crowd=40 exercise=60 settle=60 fill=500MB log=2GB quick= keep= only= resume=
while [ $# -gt 0 ]; do
  case $1 in
    --nodes) nodes=${2:?}; shift ;;
    --quick) quick=yes rounds=1 duration=4 warmup=3 crowd=6 exercise=10 settle=5 fill=50MB log=200MB ;;
    --full) rounds=3 duration=20 warmup=20 ;;
    --rounds) rounds=${2:?}; shift ;;
    --duration) duration=${2:?}; shift ;;
    --warmup) warmup=${2:?}; shift ;;
    --only) only=${2:?}; shift ;;
    --resume) resume=newest; case ${2:-} in '' | --*) ;; *) resume=$2; shift ;; esac ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
bench=${CARGO_TARGET_DIR:-$PWD/target}/bench
if [ -n "$resume" ]; then
  [ "$resume" != newest ] || resume=$(ls -dt "$bench"/*/ 2>/dev/null | head -n 1)
  [ -s "$resume/options" ] || { echo "no run to go on with in ${resume:-$bench}" >&2; exit 2; }
  # shellcheck disable=SC2046
  BENCH_OUT=$(cd "$resume" && pwd) exec "$0" $(cat "$resume/options")
fi
[ "$nodes" = 1 ] || [ "$nodes" = 3 ] || { echo "--nodes is 1 or 3" >&2; exit 2; }
out=${BENCH_OUT:-$bench/$(date +%Y%m%d-%H%M%S)-$nodes}
mkdir -p "$out"
echo "$given" >"$out/options"

. scripts/bench/servers.sh
. "scripts/bench/nodes_$nodes.sh"
trap cleanup EXIT

say "building"
bin=${KATOMIC_BIN:-}
[ -n "$bin" ] || { cargo build --locked --release; bin=${CARGO_TARGET_DIR:-target}/release/katomic; }
counting=yes
plan
counting=
watch_host
plan

echo "{\"nodes\": $nodes, \"quick\": $([ -n "$quick" ] && echo true || echo false), \"stages\": \"$only\"}" >"$out/form.json"
say "done"
python3 -B scripts/bench/table.py "$out"
