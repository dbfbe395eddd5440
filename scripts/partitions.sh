#!/usr/bin/env bash
# Very many partitions and groups, on one node or three: how long they take to make, to write to and to start with, and what a node
# needs for them. On one node also how long a scrape takes, on three how long writes stop when the leader dies.
#
#   scripts/partitions.sh [--nodes 1|3] [--topics N] [--groups N] [--keep]      (default one node, 10 topics of 1,000 partitions,
#                                                                                1,000 groups; KATOMIC_BIN=path does not build)
#
# The last line is `partitions: PASS` or `partitions: FAIL ...`. Every record must be in every node; all nodes ready within 30 s of
# a start after kill -9, with at most 400 MiB of memory each, and a bounded number of open files. On one node a scrape must stay below 0.5 s and not
# double the p99 of writes; likewise, below 1 s, after 5,000 client ids and beside a producer that sends all it can.
# On three a write must be acknowledged within 5 s of kill -9 of the leader, three times, and each time the
# two nodes that are left must then take half the records a second that all three took before.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
export KATOMIC_PROFILE=release

# Twice the memory that one node needs. Segment files may take a quarter of the limit on open files, whatever there is.
memory_limit_mib=400 files_limit=$(($(ulimit -Hn) / 4 + 976))
# Twice the slowest of ten in scripts/failover.sh, whose nodes have one partition: how many there are must not matter.
leader_lost_limit_s=5

nodes=1 topics=10 groups=1000 keep= dir=
while [ $# -gt 0 ]; do
  case $1 in
    --nodes) nodes=${2:?}; shift ;;
    --topics) topics=${2:?}; shift ;;
    --groups) groups=${2:?}; shift ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
[ "$nodes" = 1 ] || [ "$nodes" = 3 ] || die "--nodes is 1 or 3"

now() { date +%s%N; }
# since NANOSECONDS: seconds from then on.
since() { awk -v from="$1" -v to="$(now)" 'BEGIN { printf "%.2f", (to - from) / 1e9 }'; }
say() { printf '%-60s %s\n' "$1" "$2"; }
bad=()
# must CONDITION WHAT: a figure that is missing breaks the condition too.
must() { awk "BEGIN { exit !($1) }" 2>/dev/null || bad+=("$2"); }
verdict() {
  [ ${#bad[@]} != 0 ] || { echo "partitions: PASS"; exit 0; }
  echo "partitions: FAIL$(printf ' %s;' "${bad[@]}" | sed 's/;$//')"
  exit 1
}
# bench FIGURE: of four clients that write for five seconds.
bench() { "$katomic" bench --clients 4 --seconds 5 --json | sed -n "s/.*\"$1\": \([0-9.]*\).*/\1/p"; }
# page NODE PATH
page() { (. "$dir/node-$1/ports" && curl -fsS -m 10 "http://$HOST:$ADMIN$2"); }
# ready NODE...: waits until they are.
ready() {
  local n end=$((SECONDS + 120))
  for n in "$@"; do
    until page "$n" /v1/status/ready >/dev/null 2>&1; do
      [ "$SECONDS" -lt "$end" ] || { bad+=("node $n is not ready after 120 s"); verdict; }
      sleep 0.05
    done
  done
}

fill() {
  local from n
  from=$(now)
  for n in $(seq "$topics"); do "$katomic" topic create "t$n" --partitions 1000 >/dev/null; done
  say "$((topics * 1000)) partitions are made after, s" "$(since "$from")"
  from=$(now)
  "$python" -B - "$KATOMIC_BOOTSTRAP" "$topics" <<'PYTHON'
import sys
from confluent_kafka import Producer

producer, failed = Producer({"bootstrap.servers": sys.argv[1], "linger.ms": 50}), []
for topic in range(1, int(sys.argv[2]) + 1):
    for partition in range(1000):
        producer.produce(f"t{topic}", b"x" * 100, partition=partition, on_delivery=lambda error, _: error and failed.append(error))
    producer.poll(0)
if producer.flush(120) or failed:
    sys.exit(f"not written: {failed[:1]}")
PYTHON
  say "each has a record after, s" "$(since "$from")"
  from=$(now)
  "$katomic" topic create work --partitions 10 >/dev/null
  for n in $(seq "$groups"); do "$katomic" group reset "g$n" --topic work --to earliest --create --execute; done >/dev/null
  say "$groups groups have offsets in 10 partitions each after, s" "$(since "$from")"
}

# start NODE...: those that were killed.
start() {
  local from again
  from=$(now)
  "$cluster" --dir "$dir" start "$@" >/dev/null
  ready "$@"
  again=$(since "$from")
  say "ready again after kill -9, s: node $*" "$again"
  must "$again < 30" "it took $again s to start"
}

weigh() {
  local n pid memory files
  for n in "${all[@]}"; do
    pid=$(cat "$dir/node-$n/pid")
    memory=$(awk '/VmRSS/ { printf "%d", $2 / 1024 }' "/proc/$pid/status")
    files=$(ls "/proc/$pid/fd" | wc -l)
    say "node $n: resident memory, MiB; open files" "$memory; $files"
    must "$memory <= $memory_limit_mib" "node $n takes $memory MiB"
    must "$files <= $files_limit" "node $n has $files files open"
  done
}

holds_all() {
  local n records
  for n in "${all[@]}"; do
    records=$(page "$n" /v1/overview | python3 -c 'import json, re, sys
print(sum(row["records"] for row in json.load(sys.stdin)["topics"]["rows"] if re.fullmatch("t[0-9]+", row["topic"])))')
    [ "$records" = $((topics * 1000)) ] || bad+=("node $n has $records records")
  done
}

# scrapes SECONDS LOAD...: the longest that one may take, beside a command that prints its p99 in ms.
scrapes() {
  local limit=$1 quiet scraped scraping longest
  shift
  quiet=$("$@")
  : >"$dir/scrapes"
  . "$dir/node-1/ports"
  scrape() { curl -fsS -o "$dir/metrics" -w '%{time_total}\n' "http://$HOST:$ADMIN/metrics"; }
  (while scrape >>"$dir/scrapes"; do sleep 1; done) &
  scraping=$!
  scraped=$("$@")
  kill "$scraping" && wait "$scraping" 2>/dev/null || true
  longest=$(sort -n "$dir/scrapes" | tail -n 1)
  say "p99 of a write, ms: quiet, and scraped every second" "$quiet, $scraped"
  say "the longest of $(wc -l <"$dir/scrapes") scrapes, s; lines of a page" "$longest; $(wc -l <"$dir/metrics")"
  must "$longest < $limit" "a scrape took $longest s"
  must "$scraped - 1 <= 2 * $quiet" "scrapes make writes slow"
}

# The p99 in ms of a producer that sends all it can for five seconds, with 2 MB on their way.
flood() {
  "$python" -B - "$KATOMIC_BOOTSTRAP" <<'PYTHON'
import sys, time
from confluent_kafka import Producer

producer, took = Producer({"bootstrap.servers": sys.argv[1], "queue.buffering.max.messages": 200, "linger.ms": 1}), []
value, end = b"x" * 10_000, time.monotonic() + 5
while time.monotonic() < end:
    try:
        producer.produce("work", value, on_delivery=lambda error, sent: sys.exit(error) if error else took.append(sent.latency()))
    except BufferError:
        producer.poll(0.1)
if producer.flush(60):
    sys.exit("not all was written")
print(f"{len(took) / 500:.0f} MB/s", file=sys.stderr)
print(f"{sorted(took)[len(took) * 99 // 100] * 1000:.1f}")
PYTHON
}

# 5,000 clients, each of a name of its own, ask for ApiVersions.
strangers() {
  python3 -B - "$KATOMIC_BOOTSTRAP" <<'PYTHON'
import socket, struct, sys

for number in range(5000):
    name = b"stranger-%d" % number
    with socket.create_connection(sys.argv[1].rsplit(":", 1), 10) as client:
        client.sendall(struct.pack(">ihhih", 10 + len(name), 18, 0, 1, len(name)) + name)
        assert client.recv(4096)
PYTHON
}

# Kills the leader while a client writes. Prints after how many seconds a write that began later was acknowledged, which node it was,
# and how many writes failed.
lose_leader() {
  PYTHONPATH=$COMPAT/python/failover "$python" -B - "$cluster" "$dir" 2>>"$dir/clients.log" <<'PYTHON'
import time
from measure import Writer, cluster

PATIENCE = 60
writer = Writer("plain", cluster("bootstrap"), False)
writer.start()
time.sleep(3)
leader = cluster("leader")
cluster("kill", leader)
moment = time.monotonic()
while writer.gap_after(moment) > PATIENCE and time.monotonic() < moment + PATIENCE:
    time.sleep(0.05)
writer.over.set()
writer.join(90)
print(f"{min(writer.gap_after(moment), PATIENCE):.2f}", leader, len(writer.failed))
PYTHON
}

leaders_lost() {
  local before rate lost gap leader failed
  "$katomic" topic create failover --partitions 1 >/dev/null
  before=$(bench records_per_s)
  say "records a second, one by one from four clients" "$before"
  for _ in 1 2 3; do
    lost=$(lose_leader)
    read -r gap leader failed <<<"$lost"
    rate=$(bench records_per_s)
    say "first write after kill -9 of the leader, s; then records/s" "$gap; $rate"
    must "$gap < $leader_lost_limit_s" "writes stopped for $gap s"
    must "$failed == 0" "$failed writes failed"
    must "$rate >= $before / 2" "$rate records a second after the leader was lost, $before before"
    start "$leader"
  done
}

python=$(python_venv)
own_cluster partitions "the nodes' data and output, clients.log"
KATOMIC_BOOTSTRAP=$("$cluster" --dir "$dir" up --nodes "$nodes" --no-namespaces --no-disks --no-clock)
export KATOMIC_BOOTSTRAP
katomic=$(. "$dir/cluster" && echo "$PROGRAM")
mapfile -t all < <(seq "$nodes")
ready "${all[@]}"
fill
if [ "$nodes" = 1 ]; then scrapes 0.5 bench p99_ms; else weigh; fi
"$cluster" --dir "$dir" kill "${all[@]}"
start "${all[@]}"
[ "$nodes" = 1 ] || leaders_lost
weigh
holds_all
if [ "$nodes" = 1 ]; then
  strangers
  scrapes 1 flood
  ! grep -q stranger- "$dir/metrics" || bad+=("there are series by client id")
fi
verdict
