# What bench.sh measures of three nodes: Katomic with quorum fsync, Kafka plain, with fsync, tuned and with the older
# transaction protocol, and three processes that only append, sync and answer.
# shellcheck shell=bash disable=SC2154
only=${only:-plain,fsync,tuned,tv1,floor,checks,flat,fused}

older() {
  kafka_up tv1
  [ -n "$counting" ] || "$kafka_launcher/tool" features --bootstrap-server "${kafka%%,*}" downgrade --feature transaction.version=1 >&2
  exercise_kafka
  pair tv1-ten "$warmup" "$kafka" kafka txn --producers 10
  pair tv1-hundred "$crowd" "$kafka" kafka txn --producers 100
  katomic_down
  katomic_up tv1 --set transaction.version=0
  counted tv1-serial "$warmup" "$kafka" kafka txn
  kafka_down
  if wanted floor; then
    floor_up --tv 1 --begin first-request
    pair floor-tv1-serial "$warmup" "$floor" floor txn
    floor_down
  fi
  katomic_down
  katomic_up plain
}

# The same transactions beside few partitions and beside 10,000.
flat() {
  local many=9990
  [ -z "$quick" ] || many=490
  alone flat-few txn --rounds "$rounds"
  [ -n "$counting" ] || is_there flat-many ||
    "$kafka_launcher/tool" topics --bootstrap-server "${katomic%%,*}" --create --topic flat --partitions "$many" >&2 || true
  alone flat-many txn --rounds "$rounds"
}

# The outbox's worker once more, its records and offsets in one entry. That is off by default, so it has a cluster of its own.
fused() {
  ! is_there fused-outbox-5000 || return 0
  katomic_down
  katomic_up fused --set outbox.fused.enabled=true
  alone fused-outbox-5000 outbox --mode outbox --rate 5000 --client-id outbox.bench --rounds "$rounds"
  metrics after-fused-outbox-5000
}

plan() {
  katomic_up plain
  if wanted plain; then
    kafka_up plain
    exercise_kafka
    pair plain-serial "$warmup" "$kafka" kafka txn
    pair plain-ten "$warmup" "$kafka" kafka txn --producers 10
    counted plain-hundred "$crowd" "$kafka" kafka txn --producers 100
    # 640 times a record of 512 B to each of three topics fill a request of 1 MB. Lingering ends with the commit.
    pair plain-batched "$warmup" "$kafka" kafka txn --records-per-topic 640 --client-prop batch.size=1048576 --client-prop linger.ms=1000
    for rate in 2000 5000; do
      pair "plain-outbox-$rate" "$warmup" "$kafka" kafka outbox --mode outbox --rate "$rate"
      pair "plain-worker-$rate" "$warmup" "$kafka" kafka outbox --mode txn --rate "$rate"
    done
    produce_all plain "$kafka" kafka
    pair plain-consume "$warmup" "$kafka" kafka consume --bytes "$fill"
    memory
  fi
  if wanted fsync; then
    kafka_up fsync --fsync
    exercise_kafka
    pair fsync-serial "$warmup" "$kafka" kafka txn
    pair fsync-ten "$warmup" "$kafka" kafka txn --producers 10
  fi
  if wanted tuned; then
    kafka_up tuned --set add.partitions.to.txn.retry.backoff.ms=1
    exercise_kafka
    pair tuned-serial "$warmup" "$kafka" kafka txn
    pair tuned-ten "$warmup" "$kafka" kafka txn --producers 10
    pair tuned-hundred "$crowd" "$kafka" kafka txn --producers 100
  fi
  ! wanted tv1 || older
  kafka_down
  if wanted floor; then
    floor_up
    pair floor-serial "$warmup" "$floor" floor txn
    pair floor-ten "$warmup" "$floor" floor txn --producers 10
    pair floor-hundred "$crowd" "$floor" floor txn --producers 100
    produce_all floor "$floor" floor
    floor_down
  fi
  ! wanted checks || checks
  ! wanted flat || flat
  metrics end
  ! wanted fused || fused
}
