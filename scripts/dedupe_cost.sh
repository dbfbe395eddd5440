#!/usr/bin/env bash
# What a deduplicated topic costs: the same records into a plain one and into one that is deduplicated, in turns, as fast as they go,
# once all the keys that a node remembers are taken. The cost is that of the median turn.
#
#   scripts/dedupe_cost.sh [--turns N]      (default 5; KATOMIC_BIN=path does not build)
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
export KATOMIC_PROFILE=release

turns=5 keep= dir=
[ "${1:-}" != --turns ] || turns=${2:?}
need gcc "apt-get install gcc"
echo '#include <librdkafka/rdkafka.h>' | gcc -E - >/dev/null 2>&1 || die "librdkafka's header is missing; install it with: apt-get install librdkafka-dev"
own_cluster dedupe "the node's data and output"
gcc -std=gnu23 -O2 "$ROOT/scripts/bench/dedupe.c" -o "$dir/produce" -lrdkafka
"$cluster" --dir "$dir" up --nodes 1 --no-namespaces --no-disks --no-clock >/dev/null
. "$dir/node-1/ports"
katomic=$(. "$dir/cluster" && echo "$PROGRAM")
export KATOMIC_BOOTSTRAP=$HOST:$PORT
"$katomic" topic create plain --partitions 6 >/dev/null
"$katomic" topic create deduplicated --partitions 6 --config katomic.dedupe.header=dispatch_id >/dev/null

# write TOPIC COUNT BYTES: records a second, with ids that were never used.
seed=0
write() { timeout 180 "$dir/produce" "$KATOMIC_BOOTSTRAP" "$1" "$2" "$3" "$seed"; }
write deduplicated 4200000 100 >/dev/null
for form in "100 2500000" "512 1500000" "1024 1000000"; do
  read -r bytes count <<<"$form"
  for seed in $(seq $((bytes * 100 + 1)) $((bytes * 100 + turns))); do
    # Before and after: what the machine gives changes by the minute.
    before=$(write plain "$count" "$bytes") between=$(write deduplicated "$count" "$bytes") after=$(write plain "$count" "$bytes")
    echo "$before $between $after" >>"$dir/$bytes"
  done
  awk '{ plain = ($1 + $3) / 2; print $2 / plain - 1, plain, $2 }' "$dir/$bytes" | sort -n | awk -v bytes="$bytes" '
    { cost[NR] = sprintf("%+.0f %%", 100 * $1); plain += $2; deduplicated += $3 }
    END { printf "%d B: plain %d records/s, deduplicated %d; cost %s (%s to %s)\n", bytes, plain / NR, deduplicated / NR,
                 cost[int((NR + 1) / 2)], cost[NR], cost[1] }'
done
