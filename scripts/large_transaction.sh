#!/usr/bin/env bash
# Commits one very large transaction across a SIGKILL of the leader, while small transactions run beside it. Then reads
# everything back, and reports the peak resident memory of every node.
#
#   scripts/large_transaction.sh [--gib 4] [--nodes 3] [--batch-kib 512] [--resident-mib 1024] [--kill-in-copy] [--keep]
#
#   --gib           size of the transaction; each node needs about three times as much disk, under TMPDIR
#   --nodes         size of the cluster
#   --batch-kib     the producer's batch.size; 16 is the default of Java's producer
#   --resident-mib  the peak resident memory (VmHWM) that fails the run
#   --kill-in-copy  kills the leader a second time, right after the commit, while it copies the records to their partitions
#   --keep          keeps the nodes' data and output
#
# KATOMIC_BIN names the broker; without it a release build is made. The last line is `large_transaction: PASS ...` or
# `large_transaction: FAIL ...`; the exit code is 1 on failure.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"

nodes=3 keep='' dir='' options=()
while [ $# -gt 0 ]; do
  case $1 in
    --gib | --batch-kib | --resident-mib) options+=("$1" "${2:?}"); shift ;;
    --nodes) nodes=${2:?}; shift ;;
    --kill-in-copy) options+=("$1") ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
need curl "apt-get install curl"
python=$(python_venv)
binary=$(KATOMIC_PROFILE=release katomic_bin)

own_cluster large "the nodes' data and output"
"$cluster" --dir "$dir" up --nodes "$nodes" --binary "$binary" --no-namespaces --no-disks --no-clock >/dev/null
# -B keeps byte code out of the tree. Not exec: the trap of own_cluster takes the cluster down.
PYTHONPATH=$ROOT/scripts/lib "$python" -B "$COMPAT/python/large/large_transaction.py" \
  --script "$cluster" --dir "$dir" --nodes "$nodes" ${options[@]+"${options[@]}"}
