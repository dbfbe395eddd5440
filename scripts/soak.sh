#!/usr/bin/env bash
# Hours of transactions while nodes are killed: does anything hang, get lost, or grow?
#
#   scripts/soak.sh [--seconds N] [--ids N] [--pace MS] [--kill-every SECONDS] [--seed S]
#                   [--binary PATH] [--dir DIR] [--keep]
#
#   --seconds     how long the load goes on (default 600)
#   --ids         transactional producers, each with an id of its own (default 50)
#   --pace        milliseconds between two transactions of one id (default 2000: 25 a second with 50 ids)
#   --kill-every  a random node is killed so often, and started again some seconds later (default 60)
#   --seed        of kills and load (default 1)
#   --binary      the katomic to run; built if not given
#   --dir         where the run lives; kept on failure, or with --keep
#
# Two reports from the field are run so:
#   TX04  ids that stay in a prepare state:   scripts/soak.sh --seconds 600 --ids 200 --pace 500 --kill-every 20
#   TX22  hours of transactions, then a node that does not start:   scripts/soak.sh --seconds 7200 --kill-every 300
#
# samples.tsv in DIR has memory and disk of every node each 15 s, clients.log what the clients found, clients.err their
# errors. The last line is `soak: PASS ...` or `soak: FAIL ...`; the exit code is 1 on failure.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
export KATOMIC_PROFILE=release

seconds=600 ids=50 pace=2000 every=60 seed=1 binary=${KATOMIC_BIN:-} dir= keep=
while [ $# -gt 0 ]; do
  case $1 in
    --seconds) seconds=${2:?}; shift ;;
    --ids) ids=${2:?}; shift ;;
    --pace) pace=${2:?}; shift ;;
    --kill-every) every=${2:?}; shift ;;
    --seed) seed=${2:?}; shift ;;
    --binary) binary=${2:?}; shift ;;
    --dir) dir=${2:?}; shift ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
need_java
need python3 "apt-get install python3"

own_cluster soak "seed $seed, with the nodes' data"

# Not the build of faults.sh: a run of hours still loads classes when somebody starts that one.
build=$COMPAT_CACHE/java-soak
if [ ! -s "$build/classpath" ] || [ -n "$(find "$COMPAT/java/crash" -newer "$build/classpath" -type f)" ]; then
  mvn -q -B -f "$COMPAT/java/crash/pom.xml" -P 4.4 -Dbuild.dir="$build" compile \
    dependency:build-classpath -Dmdep.outputFile="$build/classpath" || die "the Java workload does not build"
  touch "$build/classpath"
fi

echo "soak: $ids ids, $seconds s, a kill every $every s, seed $seed, in $dir"
# Caches and log are small, so that they are full within minutes: what grows after that is a leak.
"$cluster" --dir "$dir" up --no-disks --no-clock ${binary:+--binary "$binary"} \
  --set katomic.wal.file.bytes=4194304 --set katomic.log.retained.bytes=16777216 \
  --set katomic.log.cache.bytes=8388608 --set katomic.segment.tail.bytes=8388608 \
  --set log.retention.check.interval.ms=10000 >/dev/null
# Not exec: the trap of own_cluster takes the cluster down.
python3 -B "$ROOT/scripts/soak/drive.py" "$cluster" "$dir" "$seconds" "$every" "$seed" -- \
  java -Xmx256m -XX:+UseSerialGC -cp "$build/classes:$(cat "$build/classpath")" compat.soak.Soak \
  "$("$cluster" --dir "$dir" bootstrap)" "$ids" "$pace" "$seed"
