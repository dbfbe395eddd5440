#!/usr/bin/env bash
# Overloads a cluster whose leader may take little memory, then has the kernel kill that node for it. An idempotent producer that
# runs all the while must go on, with nothing lost or doubled. Needs root, for the memory limit.
#
#   scripts/low_memory.sh [--mib N] [--seconds N] [--schemas] [--binary PATH] [--dir DIR] [--keep]
#
#   --mib      what the leader may take (default 512)
#   --seconds  how long the overload lasts (default 60)
#   --schemas  instead sends that node schemas beyond the limits of the registry, which it must refuse quickly
#   --binary   the katomic to run; built if not given
#
# The last line is `low memory: PASS ...` or `low memory: FAIL ...`; the exit code is 1 on failure.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
export KATOMIC_PROFILE=release

mib=512 seconds=60 binary=${KATOMIC_BIN:-} dir= keep= schemas=
while [ $# -gt 0 ]; do
  case $1 in
    --mib) mib=${2:?}; shift ;;
    --seconds) seconds=${2:?}; shift ;;
    --binary) binary=${2:?}; shift ;;
    --dir) dir=${2:?}; shift ;;
    --schemas) schemas=yes ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
python=$(python_venv)
own_cluster low-memory "the nodes' data and output"
"$cluster" --dir "$dir" up --no-disks --no-clock ${binary:+--binary "$binary"} \
  ${schemas:+--set 'katomic.registry.addr={registry}'} >/dev/null

# Both kinds of control groups; what is in the group when it is removed would keep it.
if [ -e /sys/fs/cgroup/memory/memory.limit_in_bytes ]; then
  group=/sys/fs/cgroup/memory/katomic-$$ limit=memory.limit_in_bytes
else
  group=/sys/fs/cgroup/katomic-$$ limit=memory.max
fi
mkdir "$group" || die "no control group for memory here: it takes root"
trap 'end_own_cluster; rmdir "$group"' EXIT
echo "$((mib << 20))" >"$group/$limit"
leader=
for _ in $(seq 100); do
  [ -z "$leader" ] || break
  sleep 0.1
  leader=$("$cluster" --dir "$dir" leader) || true
done
[ -n "$leader" ] || die "the cluster has no leader"
cat "$dir/node-$leader/pid" >"$group/cgroup.procs"

if [ -n "$schemas" ]; then
  "$python" -B "$ROOT/scripts/low_memory/schemas.py" "$dir/node-$leader"
  exit
fi
echo "low memory: node $leader leads and may take $mib MiB, overload for $seconds s, in $dir"
"$python" -B "$ROOT/scripts/low_memory/drive.py" "$cluster" "$dir" "$leader" "$group" "$seconds"
