# What bench.sh measures of one node.
# shellcheck shell=bash disable=SC2154
only=${only:-plain,fsync,floor,checks,flat,recovery}

# How long a log of some GiB that no checkpoint covers takes to be read again after kill -9.
recovery() {
  progress recovery 60 || return 0
  katomic_down
  local unbounded=(--set katomic.checkpoint.bytes=1099511627776 --set katomic.checkpoint.interval.ms=86400000)
  katomic_up recovery "${unbounded[@]}"
  "$driver" produce --size 1KiB --max-bytes "$log" --warmup 0 --duration 60 --keep-topics --bootstrap "$katomic" \
    >"$out/recovery-fill.jsonl" 2>"$out/recovery-fill.err"
  katomic_end KILL
  local bytes
  bytes=$(find "$out/katomic-data-recovery/1" -path '*wal*' -type f -printf '%s\n' | awk '{sum += $1} END {print int(sum / 1048576)}')
  katomic_start recovery "${unbounded[@]}"
  echo "{\"ready_ms\": $ready_ms, \"log_mib\": ${bytes:-0}}" >"$out/recovery.json"
  echo yes >"$out/recovery.done"
  katomic_down
}

store() { # address, MB
  say "storing $2 MB in $1"
  # It ends when all is sent. The time is only for a disk that is hardly alive.
  "$driver" produce --size 1MB --max-bytes "$2MB" --warmup 0 --duration 3600 --keep-topics --bootstrap "$1" \
    >"$out/flat-fill-$2.jsonl" 2>"$out/flat-fill-$2.err" || { tail -3 "$out/flat-fill-$2.err" >&2; exit 1; }
}
stored() { # port of a node: the MB that it has. The table shows them, so a fill that fell short cannot hide.
  local katomic_port=$1
  curl -fsS "http://$(admin_of 1)/metrics" | awk '/^katomic_log_size_bytes\{/ {sum += $2} END {printf "%d", sum / 1000000}'
}
idle_groups() { # address, first and last number: each has committed an offset and has no members
  local n
  say "groups $2 to $3 in $1"
  for ((n = $2; n <= $3; n++)); do "$bin" group reset "g$n" --bootstrap "$1" --topic groups --to earliest --execute; done >/dev/null
}
# What was written last is still on its way to the disk, and a checkpoint of it comes within a minute. Both nodes share that
# disk, so whoever is measured meanwhile waits for it.
calm() {
  say "waiting $settle s for a calm disk"
  sync
  sleep "$settle"
}

# The same transactions beside much and beside little. A machine's speed drifts within minutes, so two nodes run at the same
# time and take turns. By default records are kept for a week: nothing of the fill is deleted.
flat() {
  # In MB. The rest is for the logs of both nodes, some 2.5 GB each while they are filled, and for what the runs write.
  local little=1000 much=20000 rest=7000 groups=1000 beside=127.0.0.1:$beside_port address free needed
  [ -z "$quick" ] || little=50 much=500 rest=2000 groups=50
  ! is_there flat-stored || ! is_there flat-groups || return 0
  katomic_down
  needed=$((little + much + rest)) free=$(df -Pk "$out" | awk 'NR == 2 {print int($4 * 1.024 / 1000)}')
  if [ "$free" -lt "$needed" ]; then
    echo "flat needs $needed MB of disk, and $free MB are free in $out: make room, or name the other stages with --only" >&2
    exit 1
  fi
  katomic_up flat
  katomic_beside little
  if [ -z "$counting" ]; then
    store "$katomic" "$much"
    store "$beside" "$little"
    for address in "$katomic" "$beside"; do
      "$bin" topic create groups --bootstrap "$address" >/dev/null
      idle_groups "$address" 1 1
    done
    echo "{\"much_mb\": $(stored "$katomic_port"), \"little_mb\": $(stored "$beside_port"), \"groups\": $groups}" >"$out/flat.json"
    calm
  fi
  pair flat-stored "$warmup" "$beside" little txn
  if [ -z "$counting" ]; then
    idle_groups "$katomic" 2 "$groups"
    calm
  fi
  pair flat-groups "$warmup" "$beside" little txn
  katomic_down
}

# Our worker in transactions and Kafka's without, in turns. The driver pairs only runs of one mode, so each is a process of its own.
across_modes() { # name, rate
  progress "$1" $((2 * (warmup + duration) * rounds)) || return 0
  local round
  for ((round = 1; round <= rounds; round++)); do
    y outbox --mode txn --rate "$2" --warmup "$warmup" --bootstrap "$katomic" --label katomic || break
    y outbox --mode outbox --rate "$2" --warmup "$warmup" --bootstrap "$kafka" --label kafka || break
  done >"$out/$1.jsonl" 2>"$out/$1.err"
  if ((round > rounds)); then echo yes >"$out/$1.done"; else echo "   $1 broke off: see $out/$1.err" >&2; fi
}

plan() {
  katomic_up plain
  if wanted plain; then
    kafka_up plain
    exercise_kafka
    pair plain-serial "$warmup" "$kafka" kafka txn
    counted plain-ten "$warmup" "$kafka" kafka txn --producers 10
    for rate in 2000 5000; do pair "plain-outbox-$rate" "$warmup" "$kafka" kafka outbox --mode outbox --rate "$rate"; done
    pair plain-worker-2000 "$warmup" "$kafka" kafka outbox --mode txn --rate 2000
    across_modes plain-modes-5000 5000
    produce_all plain "$kafka" kafka
    pair plain-consume "$warmup" "$kafka" kafka consume --bytes "$fill"
    memory
  fi
  if wanted fsync; then
    kafka_up fsync --fsync
    exercise_kafka
    pair fsync-serial "$warmup" "$kafka" kafka txn
    pair fsync-outbox-5000 "$warmup" "$kafka" kafka outbox --mode outbox --rate 5000
  fi
  kafka_down
  if wanted floor; then
    floor_up
    pair floor-serial "$warmup" "$floor" floor txn
    pair floor-ten "$warmup" "$floor" floor txn --producers 10
    produce_all floor "$floor" floor
    floor_down
  fi
  ! wanted checks || checks
  metrics end
  ! wanted flat || flat
  ! wanted recovery || recovery
}
