# Sets the paths of the benchmark tools. scripts/bench.sh and scripts/join.sh source this from the repository root.
# BENCH_TOOLS can name a folder with other copies of them, as yardstick/, peers/kafka/ and floor/.
# shellcheck shell=bash disable=SC2034 # The scripts that source this file use the variables.

driver=$PWD/scripts/bench/driver/yardstick
kafka_launcher=$PWD/compat-tests/kafka
floor_launcher=$PWD/scripts/bench/floor/floor
if [ -n "${BENCH_TOOLS:-}" ]; then
  [ -x "$BENCH_TOOLS/yardstick/yardstick" ] || { echo "no benchmark driver in BENCH_TOOLS=$BENCH_TOOLS" >&2; exit 2; }
  tools=$(cd "$BENCH_TOOLS" && pwd)
  driver=$tools/yardstick/yardstick
  kafka_launcher=$tools/peers/kafka
  floor_launcher=$tools/floor/floor
fi
