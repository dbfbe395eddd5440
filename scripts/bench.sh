#!/usr/bin/env bash
# Measures a release build of Katomic in turns with Apache Kafka, and with a server that does the least possible work.
# usage: scripts/bench.sh [--quick|--full] [--nodes 1|3|5] [--only STAGES] [--rounds N] [--duration S] [--warmup S]
#                         [--kafka-window S] [--baseline BINARY] [--resume [DIR]] [--keep]
#                         [--megabits N] [--queue-ms MS] [--congestion cubic|bbr] [--settle S]
#        scripts/bench.sh --redraw
#
# --help explains the options, and docs/reference/benchmarks.md the method.
# KATOMIC_BIN names a binary, so that none is built. BENCH_KATOMIC_PORT and BENCH_KAFKA_PORT move the ports.
# For BENCH_TOOLS, see scripts/bench/tools.sh.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
cd "$ROOT"
need python3 "apt-get install python3 python3-venv"
case ${1:-} in -h | --help) exec python3 -B scripts/bench/main.py --help ;; esac
[ "$*" != --redraw ] || exec "$(python_venv)" -B scripts/bench/plots.py
need cargo "the Rust toolchain (README.md)"
need cc "apt-get install gcc"
need make "apt-get install make"
need go "apt-get install golang (1.27 or later)"
need_java
# shellcheck source=bench/tools.sh
. scripts/bench/tools.sh

echo "bench: building" >&2
cache=$COMPAT_CACHE/bench
mkdir -p "$cache"
python=$(python_venv)
export FLOOR_CACHE=${FLOOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/katomic-floor}
# The stages of limited networks need none of these.
if ! [[ " $* " =~ \ --only[\ =]wide(-katomic)?\  ]]; then
  cargo build -q --locked --release --manifest-path scripts/bench/floor/Cargo.toml --target-dir "$FLOOR_CACHE/target"
  cargo build -q --locked --release --manifest-path compat-tests/outbox/rust/Cargo.toml --target-dir "$COMPAT_CACHE/rust-outbox"
  cc -std=gnu23 -O2 -Wall -Werror -shared -fPIC scripts/bench/slow_sync.c -o "$cache/slow_sync.so"
  (cd compat-tests/go/franz-go && go build -mod=readonly -o "$cache/shared" ./shared)
fi
"$driver" help >/dev/null
KATOMIC_BIN=$(KATOMIC_PROFILE=release katomic_bin)

export KATOMIC_BIN BENCH_DRIVER=$driver BENCH_KAFKA=$kafka_launcher BENCH_FLOOR=$floor_launcher
export BENCH_RELAY=$FLOOR_CACHE/target/release/relay BENCH_SLOW_SYNC=$cache/slow_sync.so
export BENCH_WORKER=$COMPAT_CACHE/rust-outbox/release/outbox-worker BENCH_SHARED=$cache/shared
exec "$python" -B scripts/bench/main.py "$@"
