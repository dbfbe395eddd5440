#!/usr/bin/env bash
# A new node joins a cluster that holds some GiB while writes go on: how long it takes, what writes feel of it, how much
# memory it needs, and whether it ends with the same files.
#
# usage: scripts/join.sh [--gib N] [--rate RECORDS_PER_SECOND] [--seconds N] [--new-disk DIR] [--series] [--keep] [-- SERVE_FLAG...]
#
#   --gib      what the cluster holds before (default 5)
#   --rate     records of 1 KiB a second, before and during the join (default 20000: 20 MB/s)
#   --seconds  of each round (default 15)
#   --new-disk a directory for the new node, with room for three times --gib (default /dev/shm)
#   --series   a line for every second as well, not only for every phase
#
# Writes are measured by the driver, the same way before and during the join: in rounds, each after five seconds of warming up.
# Five rounds are quiet. Their medians are compared, because one slow fdatasync decides a round's p99, also without a join. The
# nodes' own histograms have no gaps, and say which phase (an offer, the pull of the checkpoint, the log behind it) costs what:
# `join-series.awk`.
#
# The driver is scripts/bench/driver (for BENCH_TOOLS see scripts/bench.sh). KATOMIC_BIN=path does not build. The three voters share
# one disk. The new node has another, as in a real cluster. On theirs, it would add writes of at least twice the rate, which no throttle can
# avoid, and the check would measure whether the disk carries five copies of the load.
#
# The last line is `join: PASS ...` or `join: FAIL ...`; p99 of writes must stay below 3 times the quiet one, by the driver and by
# the nodes, no node may ever have taken more than 600 MiB, and the sealed segments must be the same. It also fails if the
# producer falls behind its rate in any round, which shows as a p50 of 100 ms or more.
set -euo pipefail
cd "$(dirname "$0")/.."

gib=5 rate=20000 seconds=15 settle=20 new_disk=/dev/shm series= keep= flags=()
while [ $# -gt 0 ]; do
  case $1 in
    --gib) gib=$2; shift ;;
    --rate) rate=$2; shift ;;
    --seconds) seconds=$2; shift ;;
    --new-disk) new_disk=$2; shift ;;
    --series) series=yes ;;
    --keep) keep=yes ;;
    --) shift; flags=("$@"); break ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
# Twice the most that any node took while one joined 6.2 GiB (300 MiB). Whoever keeps in memory what is pulled takes GiB.
memory_limit_mib=600
. scripts/bench/tools.sh
if [ -z "${KATOMIC_BIN:-}" ]; then cargo build --locked --release; fi
bin=${KATOMIC_BIN:-${CARGO_TARGET_DIR:-target}/release/katomic}

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-join.XXXXXX")
new_dir=$(mktemp -d "$new_disk/katomic-join.XXXXXX")
ln -s "$new_dir" "$dir/4"
base=${JOIN_PORT:-23200}
declare -A pids=()
cleanup() {
  [ -z "${sampler:-}" ] || kill "$sampler" 2>/dev/null || true
  [ -z "${writer:-}" ] || kill "$writer" 2>/dev/null || true
  for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
  for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
  if [ -n "$keep" ]; then echo "kept: $dir $new_dir" >&2; else rm -rf "$dir" "$new_dir"; fi
}
trap cleanup EXIT
trap 'exit 130' INT TERM

say() { printf '== %s (%ss)\n' "$*" "$SECONDS" >&2; }
kafka() { echo "127.0.0.1:$((base + $1 * 10))"; }
rpc() { echo "127.0.0.1:$((base + $1 * 10 + 1))"; }
admin() { echo "127.0.0.1:$((base + $1 * 10 + 2))"; }
start() {
  "$bin" serve --node-id "$1" --data-dir "$dir/$1" --kafka-addr "$(kafka "$1")" --rpc-addr "$(rpc "$1")" \
    --admin-addr "$(admin "$1")" --seeds "$(rpc 1),$(rpc 2),$(rpc 3)" --set katomic.checkpoint.bytes=268435456 \
    --set katomic.checkpoint.interval.ms=10000 --set katomic.log.retained.bytes=1073741824 \
    --set katomic.wal.file.bytes=67108864 ${flags[@]+"${flags[@]}"} </dev/null >/dev/null 2>"$dir/$1.log" &
  pids[$1]=$!
}
cluster() { "$bin" cluster --admin-addr "$(admin 1)" "$@"; }
produce() { "$driver" produce --bootstrap "$(kafka 1)" --keep-topics --max-bytes 100GB "$@"; }
# Not without warming up: a driver's first second is that of code which is not compiled yet, 170 ms with everything quiet.
# A producer has five requests in flight. With batches of 16 KiB, it cannot send 20 MB/s once a write takes 12 ms. Its buffer of
# 32 MiB then fills, and every record waits there for 1.7 s, whatever the nodes do.
measure() { produce --rate "$rate" --batch-size 256KiB --warmup 5 --duration "$seconds" 2>>"$dir/yardstick.log"; }
p99() { jq -s 'map(.metrics.ack_p99_ms) | sort | .[length / 2 | floor]' "$1"; }
keeps_rate() { jq -es 'length > 0 and all(.metrics.ack_p50_ms < 100)' "$1" >/dev/null; }
rss_mib() { awk '/VmHWM/ {print int($2 / 1024)}' "/proc/$1/status"; }
held_mib() { du -sm "$dir/1/topics" | cut -f1; }

# Every second: what the nodes measured, the disk, the processors.
device=$(basename "$(df --output=source "$dir" | tail -1)")
sampled='^(redpanda_kafka_request_latency_seconds_bucket.*produce|katomic_raft_(fsync_latency_seconds_bucket|catch_up))'
sample() {
  while sleep 1; do
    if [ -e "$dir/joined" ]; then state=joined; elif [ -e "$dir/adding" ]; then state=adding; else state=before; fi
    echo "@ $(date +%s.%N) $state"
    awk -v device="$device" '$3 == device { print "disk", $10 / 2048, $13 }' /proc/diskstats
    awk '/^cpu / { print "cpu", $2 + $3 + $4 + $7 + $8, $2 + $3 + $4 + $5 + $6 + $7 + $8 }' /proc/stat
    awk '/^Dirty:/ { print "dirty", $2 / 1024 }' /proc/meminfo
    for node in 1 2 3 4; do
      curl -fsS -m 2 "http://$(admin "$node")/metrics" 2>/dev/null | grep -E "$sampled" | sed "s/^/$node /" || true
    done
  done
}

if curl -s -o /dev/null "http://$(admin 1)/"; then echo "join: FAIL $(admin 1) is in use; set JOIN_PORT"; exit 1; fi
[ "$(df -BG --output=avail "$new_dir" | tail -1 | tr -dc 0-9)" -ge $((3 * gib)) ] ||
  { echo "join: FAIL $new_disk has less than $((3 * gib)) GiB free; give --new-disk, or lower --gib"; exit 1; }
say "starting three nodes"
for node in 1 2 3; do start $node; done
for _ in $(seq 300); do
  curl -fsS "http://$(admin 1)/v1/status/ready" >/dev/null 2>&1 && break
  sleep 0.1
done

say "filling $gib GiB"
round=0
while [ "$(held_mib)" -lt $((gib * 1024)) ]; do
  round=$((round + 1))
  produce --producers 2 --size 10KiB --batch-size 256KiB --warmup 0 --duration 4 >"$dir/fill-$round.json" 2>>"$dir/yardstick.log"
done
# What the filling left in memory is on its way to the disk for a while.
sleep "$settle"
sample >"$dir/samples" &
sampler=$!
say "quiet: $rate records a second"
for _ in 1 2 3 4 5; do measure; done >"$dir/quiet.json"
keeps_rate "$dir/quiet.json" ||
  { echo "join: FAIL this machine cannot write $rate records a second even without a join; lower --rate"; exit 1; }

say "a fourth node joins $(held_mib) MiB"
start 4
for _ in $(seq 300); do grep -qs "waits to be added" "$dir/4.log" && break; sleep 0.1; done
(while measure >>"$dir/join.json"; do
  [ ! -e "$dir/joined" ] || break
done) &
writer=$!
sleep 10
began=$(date +%s%N)
touch "$dir/adding"
# The writes go on, so a node that never catches up would let them fill the disk.
timeout $((120 + gib * 90)) "$bin" cluster --admin-addr "$(admin 1)" add "$(rpc 4)" --node-id 4 >&2 ||
  { echo "join: FAIL the new node did not become a voter in time"; exit 1; }
took_ms=$((($(date +%s%N) - began) / 1000000))
touch "$dir/joined"
say "it votes; the writes end"
wait "$writer" || true
writer=
kill "$sampler" && sampler=
cluster status >&2

# Sealed segments never change: the new node's must be the leader's, byte by byte.
same=yes
compared=0
for folder in "$dir"/1/topics/*/; do
  for file in $(ls "$folder" | grep '\.log$' | head -n -1); do
    cmp -s "$folder$file" "$dir/4/topics/$(basename "$folder")/$file" || same=no
    compared=$((compared + 1))
  done
done
[ "$compared" -gt 0 ] || { echo "join: FAIL no segment is sealed, so none was compared; raise --gib"; exit 1; }
awk -v each="$series" -f scripts/join-series.awk "$dir/samples" >"$dir/series"
cat "$dir/series" >&2
grep -E "pulling|caught up" "$dir/4.log" >&2 || true
jq -r '.metrics | "driver: \(.mb_per_s) MB/s, p50 \(.ack_p50_ms) ms, p99 \(.ack_p99_ms) ms"' "$dir/quiet.json" "$dir/join.json" >&2
keeps_rate "$dir/join.json" || { echo "join: FAIL the producer fell behind during the join"; exit 1; }
quiet=$(p99 "$dir/quiet.json") during=$(p99 "$dir/join.json")
nodes=$(sed -n 's/^nodes: //p' "$dir/series")
memory= bounded=yes
for node in "${!pids[@]}"; do
  mib=$(rss_mib "${pids[$node]}")
  memory+="$node:$mib "
  [ "$mib" -le "$memory_limit_mib" ] || bounded=no
done
verdict=$(awk -v q="$quiet" -v d="$during" -v s="$same" -v n="$nodes" -v m="$bounded" 'BEGIN {
  split(n, node, /[= ]/)
  print (d < 3 * q && node[4] < 3 * node[2] && s == "yes" && m == "yes") ? "PASS" : "FAIL"
}')
echo "join: $verdict took_ms=$took_ms quiet_p99_ms=$quiet join_p99_ms=$during $nodes peak_rss_mib=[${memory% }]" \
  "sealed_segments_equal=$same/$compared"
[ "$verdict" = PASS ]
