#!/usr/bin/env bash
# Disturbs a cluster under load by real clients, then proves that nothing acknowledged was lost, doubled, torn or shown
# too early, in the manner of the Jepsen Kafka workload. A fault of one node that comes alone may abort no transaction.
#
#   scripts/faults.sh [--seconds N] [--seed S] [--faults LIST] [--binary PATH] [--nodes N] [--pace MS]
#                     [--patience N] [--target katomic|kafka] [--dir DIR] [--keep] [--lasting [--progress-bound N]]
#                     [--order mixed|commit] [--bulk] [--moved] [-- ARGUMENTS OF cluster.sh up]
#
#   --seconds   how long faults go on (default 120, which makes about three minutes in all)
#   --seed      of the faults and the load (default 1)
#   --faults    only these, parted by commas, e.g. kill-leader,cut-leader; see compat-tests/python/faults/nemesis.py
#   --binary    the katomic to run; built if not given
#   --nodes     how many (default 3)
#   --pace      milliseconds between a client's requests (default 25)
#   --patience  seconds that a client may stand still once all is well again (default 60): more on a busy machine
#   --target    kafka holds the checker against Apache Kafka (which does not show a transaction in one step)
#   --order     mixed (the default) gives three of the five topics of transactions send order, and changes their order
#               after every fault. With commit, every transaction must become visible in one step
#   --bulk      adds a bulk producer, and checks its records too
#   --moved     adds six readers without a rack, and limits what each node sends, so that the leader must move readers
#   --dir       where the run lives; kept on failure, or with --keep
#   --lasting   holds one fault at a time for 20 s or more, and demands acknowledged writes meanwhile. Adds latency, slow
#               syncs, a partial partition, damaged disks and clocks that are days off. Runs every chosen fault at least
#               once, even if that takes longer than --seconds. See compat-tests/python/faults/README.md
#   --progress-bound   with --lasting: the seconds that may pass without an acknowledged write (default 15)
#
# Load: Java 4.4.0 (transactions v2), Java 3.7.2 and librdkafka (v1), each with a producer of transactions over three
# topics and a group's offset, a consume-transform-produce pipe in a common group, a plain idempotent producer, a member
# of a common group, readers of both isolation levels; and one witness that looks at offsets and records together.
# Katomic also gets a librdkafka producer with a restartable id, and a client of POST /v1/atomic.
#
#   FAULTS_CLIENTS="java-4.4 java-3.7 librdkafka restartable http"   only these (java-4.4 is needed)
#
# The last line is `faults: PASS seed=S ...` or `faults: FAIL ...`; the exit code is 1 on failure.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"

seconds=120 seed=1 faults= binary=${KATOMIC_BIN:-} nodes=3 pace=25 patience=60 target=katomic dir= keep= more=()
lasting= bound= order=mixed bulk= moved=
while [ $# -gt 0 ]; do
  case $1 in
    --seconds) seconds=${2:?}; shift ;;
    --seed) seed=${2:?}; shift ;;
    --faults) faults=${2?}; shift ;;
    --binary) binary=${2:?}; shift ;;
    --nodes) nodes=${2:?}; shift ;;
    --pace) pace=${2:?}; shift ;;
    --patience) patience=${2:?}; shift ;;
    --target) target=${2:?}; shift ;;
    --dir) dir=${2:?}; shift ;;
    --order) order=${2:?}; shift ;;
    --bulk) bulk=yes ;;
    --moved) moved=yes ;;
    --keep) keep=yes ;;
    --lasting) lasting=yes ;;
    --progress-bound) bound=${2:?}; shift ;;
    --) shift; more=("$@"); break ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
[[ -z $moved || ($target = katomic && $nodes -ge 3) ]] || die "--moved needs --target katomic and at least three nodes"
driver=drive.py
if [ -n "$lasting" ]; then
  { [ "$target" = katomic ] && [ "$nodes" -ge 3 ]; } || die "--lasting needs --target katomic and at least three nodes"
  [[ ${bound:-1} =~ ^[1-9][0-9]*$ ]] || die "--progress-bound takes a positive whole number of seconds"
  driver=drive_lasting.py
  # A leader with a wrong clock must get to apply retention while the fault lasts.
  more=(--set log.retention.check.interval.ms=1000 ${more[@]+"${more[@]}"})
elif [ -n "$bound" ]; then
  die "--progress-bound needs --lasting"
fi
need_java
need curl "apt-get install curl"
python=$(python_venv)
(cd "$COMPAT/python/faults" && "$python" -B -m unittest -q test_aborts test_checker test_lasting) || die "the checker fails its own tests"

own_cluster faults "seed $seed, with the nodes' disks"

workloads=()
clients=" ${FAULTS_CLIENTS:-java-4.4 java-3.7 librdkafka restartable http} "
for profile in 4.4 3.7; do
  [[ $clients = *" java-$profile "* ]] || continue
  build=$COMPAT_CACHE/java-faults-$profile
  # Only what has changed: a run must not begin with half a minute of Maven.
  if [ ! -s "$build/classpath" ] || [ -n "$(find "$COMPAT/java/crash" -newer "$build/classpath" -type f)" ]; then
    mvn -q -B -f "$COMPAT/java/crash/pom.xml" -P "$profile" -Dbuild.dir="$build" compile \
      dependency:build-classpath -Dmdep.outputFile="$build/classpath" || die "the Java workload does not build"
    touch "$build/classpath"
  fi
  workloads+=(-- "java-$profile" java -Xmx256m -XX:+UseSerialGC -Dpace.ms="$pace" \
    -cp "$build/classes:$(cat "$build/classpath")" compat.faults.Workload)
done
export PACE_MS=$pace
[[ $clients != *" librdkafka "* ]] || workloads+=(-- librdkafka "$python" -B "$COMPAT/python/faults/librdkafka.py")
# Restartable ids exist only with the default staging.
if [[ $target = katomic && $clients = *" restartable "* && ${more[*]:-} != *katomic.txn.staging=* ]]; then
  more+=(--set katomic.txn.restartable.id.prefixes=restartable-)
  workloads+=(-- restartable "$python" -B "$COMPAT/python/faults/librdkafka.py")
fi
if [[ $target = katomic && $clients = *" http "* && ${more[*]:-} != *katomic.feature.level.max=* ]]; then
  more+=(--set 'katomic.http.proxy.addr={http}')
  workloads+=(-- http "$python" -B "$COMPAT/python/faults/atomic.py" "$dir")
fi

if [ "$target" = kafka ]; then atomic=--no-atomic; else atomic=--atomic; fi
[[ $target = katomic && ${more[*]:-} != *katomic.feature.level.max=* ]] || order=commit
case "$target $nodes ${more[*]:-}" in
  kafka* | "katomic "[12]" "* | *katomic.txn.staging=memory* | *katomic.feature.level.max=[0-4]*) protection=none ;;
  *katomic.txn.staging=replicated*) protection=log ;;
  *) protection=standby ;;
esac
echo "faults: target $target, $nodes nodes, $seconds s, seed $seed, in $dir"
"$cluster" --dir "$dir" up --nodes "$nodes" --target "$target" ${binary:+--binary "$binary"} \
  --set replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector ${more[@]+"${more[@]}"}
# -B keeps byte code out of the tree. Not exec: the trap above takes the cluster down.
"$python" -B "$COMPAT/python/faults/$driver" --cluster "$dir" --script "$cluster" --nodes "$nodes" \
  --seconds "$seconds" --seed "$seed" --faults "$faults" --patience "$patience" "$atomic" --order "$order" \
  --protection "$protection" ${bulk:+--bulk} ${moved:+--moved} ${bound:+--progress-bound "$bound"} "${workloads[@]}"
