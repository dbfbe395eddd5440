#!/usr/bin/env bash
# Times piping lines into `katomic topic produce` and into `kcat -P`, against one node with fsync on.
#
#   scripts/pipe_bench.sh [--lines N] [--bytes N] [--rounds N] [--partitions N]
#
# The defaults are 500,000 lines of 100 bytes, 7 rounds and 1 partition. KATOMIC_BIN=path does not build a release.
# In each round both programs write the same file to a new topic with acks=all, and they take turns to go first. kcat
# reads every topic back, and a difference fails the run. A round is dropped if the host took more than a tenth of the
# CPU. The result is the median ratio of the times; the exit code is 1 if it exceeds 1.5, or fewer than 5 rounds count.
set -euo pipefail
export LC_ALL=C
. "$(dirname "$0")/../compat-tests/lib.sh"

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
lines=500000 bytes=100 rounds=7 partitions=1 keep='' dir=''
while [ $# -gt 0 ]; do
  [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || usage
  case $1 in
    --lines) lines=$2 ;;
    --bytes) bytes=$2 ;;
    --rounds) rounds=$2 ;;
    --partitions) partitions=$2 ;;
    *) usage ;;
  esac
  shift 2
done
[ "$rounds" -ge 5 ] || die "a result needs at least 5 rounds"
need_kcat

katomic=$(KATOMIC_PROFILE=release katomic_bin)
own_cluster pipe "the node's data and output"
"$cluster" --dir "$dir" up --nodes 1 --binary "$katomic" --no-namespaces --no-disks --no-clock >/dev/null
KATOMIC_BOOTSTRAP=$("$cluster" --dir "$dir" bootstrap)
export KATOMIC_BOOTSTRAP
node=$(cat "$dir/node-1/pid")
# Equal widths make the sorted order that of the file.
seq -f "%0$((bytes > ${#lines} ? bytes : ${#lines})).0f" "$lines" >"$dir/lines"

# Prints the wall clock, the node's CPU ticks, and the machine's stolen and total ticks.
clocks() {
  awk -v now="$EPOCHREALTIME" '
    NR == 1 { node = $14 + $15 }
    $1 == "cpu" { for (at = 2; at <= 9; at++) all += $at; printf "%s %.0f %.0f %.0f\n", now, node, $9, all }
  ' "/proc/$node/stat" /proc/stat
}

# measure PROGRAM TOPIC: pipes the file, checks the topic, and prints what each of the clocks advanced by.
measure() {
  local topic=$2 before after command=("$katomic" topic produce "$2") order=(cat)
  [ "$1" = katomic ] || command=(kcat -P -b "$KATOMIC_BOOTSTRAP" -t "$topic" -X acks=all)
  [ "$partitions" = 1 ] || order=(sort)
  "$katomic" topic create "$topic" --partitions "$partitions" >/dev/null
  before=$(clocks)
  # shellcheck disable=SC2002 # The input must be a pipe.
  cat "$dir/lines" | "${command[@]}" >/dev/null || die "$1 failed"
  after=$(clocks)
  kcat -C -b "$KATOMIC_BOOTSTRAP" -t "$topic" -e -q | "${order[@]}" | cmp -s - "$dir/lines" ||
    die "$topic does not hold the lines that $1 was given"
  "$katomic" topic delete "$topic" >/dev/null
  awk '{ print $5 - $1, $6 - $2, $7 - $3, $8 - $4 }' <<<"$before $after"
}

: >"$dir/rounds"
# Round 0 warms up.
for round in $(seq 0 "$rounds"); do
  programs=(katomic kcat)
  [ $((round % 2)) = 0 ] || programs=(kcat katomic)
  for program in "${programs[@]}"; do measure "$program" "$program-$round" >"$dir/$program"; done
  [ "$round" != 0 ] || continue
  paste "$dir/katomic" "$dir/kcat" | awk -v round="$round" -v file="$dir/rounds" '{
    is_dropped = 10 * $3 > $4 || 10 * $7 > $8
    printf "round %d: katomic %.3f s, kcat %.3f s%s\n", round, $1, $5, is_dropped ? " (dropped)" : ""
    if (!is_dropped) printf "%.4f %f %f %d %d\n", $1 / $5, $1, $5, $2, $6 >>file
  }'
done

counted=$(wc -l <"$dir/rounds")
[ "$counted" -ge 5 ] || die "only $counted of $rounds rounds count, because the host took too much of the CPU"
# median COLUMN: prints the median, the least and the greatest value of the rounds that count.
median() {
  cut -d' ' -f"$1" "$dir/rounds" | sort -g |
    awk '{ value[NR] = $1 } END { print (value[int((NR + 1) / 2)] + value[int(NR / 2) + 1]) / 2, value[1], value[NR] }'
}
for column in 1 2 3 4 5; do median "$column"; done | paste -s |
  awk -v lines="$lines" -v counted="$counted" -v rounds="$rounds" -v hertz="$(getconf CLK_TCK)" '{
    printf "%d lines, all read back; %d rounds, %d dropped\n", lines, counted, rounds - counted
    printf "median time: katomic %.3f s, kcat %.3f s\n", $4, $7
    printf "CPU of the node per record: %.2f us with katomic, %.2f us with kcat\n",
      1e6 * $10 / hertz / lines, 1e6 * $13 / hertz / lines
    printf "pipe_bench: %s, katomic takes %.2f times as long as kcat (%.2f to %.2f)\n",
      $1 <= 1.5 ? "PASS" : "FAIL", $1, $2, $3
    exit $1 > 1.5
  }'
