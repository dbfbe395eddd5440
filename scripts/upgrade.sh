#!/usr/bin/env bash
# Upgrades three nodes one by one under load: a plain producer, a transactional one, and two librdkafka group members
# that copy their records in transactions with offsets.
#
#   scripts/upgrade.sh [--from OLD] [--to NEW] [--build] [--keep]
#
#   --from   the build that runs first: a program, or a commit that is built (default: each release in
#            scripts/releases.txt, one after the other)
#   --to     the program that takes over (default: KATOMIC_BIN, or an optimised build of this tree)
#   --build  only prints the path of the program that --from names, after building it
#
# With two programs nothing is built. The feature level must stay as it is while a node is old, down, or holds it with
# katomic.feature.level.max, whichever build leads. Until then a rollback must work; afterwards the old build must
# refuse the data directory. No write of the two producers may fail, and no record may be lost or doubled.
# Schemas are written to `_schemas` as by an external registry below level 2, and then through the built-in one.
# After each step, every upgraded node must serve every schema under its id.
# Send order must be refused below level 2. From then on one group member's output has it, and each step repeats all
# atomic writes so far, which their receipts must answer. The status page must not begin to show records without a setting.
# From level 3 on, a queue's worker runs through all steps, and each step adds a partition. Every job must give one output
# or one dead letter. A group without workers must get the added partitions' queues at level 4, and not before.
# From level 4 on, one reader of `__consumer_offsets` must get that member's commits after each step, without a reset.
# From a release with level 5, the leader is also killed while the other member is busy. Each build must recover the other's
# standby without an abort. After two crashes, an old leader may abort a transaction or fence that member, which then goes on
# from its committed offset.
# The last line is `upgrade: PASS ...` or `upgrade: FAIL ...`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"

from='' to=${KATOMIC_BIN:-} keep='' dir='' building=''
while [ $# -gt 0 ]; do
  case $1 in
    --from) from=${2:?}; shift ;;
    --to) to=${2:?}; shift ;;
    --build) building=yes ;;
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
python=$(python_venv)
to=$(KATOMIC_BIN=$to katomic_bin)
if [ -z "$from" ]; then
  mapfile -t releases <"$ROOT/scripts/releases.txt"
  for release in "${releases[@]}"; do
    echo "upgrade: from $release"
    "$0" --from "$release" --to "$to" ${keep:+--keep} ${building:+--build}
  done
  exit
fi
if [ ! -x "$from" ]; then
  commit=$(git -C "$ROOT" rev-parse --verify "$from^{commit}") || die "$from is neither a program nor a commit"
  built=$COMPAT_CACHE/builds/$commit
  if [ ! -x "$built/katomic" ]; then
    mkdir -p "$built"
    git -C "$ROOT" archive "$commit" | tar -x -C "$(mkdir -p "$built/tree" && echo "$built/tree")"
    (cd "$built/tree" && CARGO_TARGET_DIR=$built/target cargo build --locked --release --bin katomic) || die "$from does not build"
    mv "$built/target/release/katomic" "$built/katomic"
    rm -rf "$built/target" "$built/tree"
  fi
  from=$built/katomic
fi
from=$(KATOMIC_BIN=$from katomic_bin)
[ -z "$building" ] || { echo "$from"; exit; }
own_cluster upgrade "the nodes' data and output"
"$cluster" --dir "$dir" up --binary "$from" --no-namespaces --no-disks --no-clock >/dev/null
"$python" -B "$COMPAT/python/failover/rolling_upgrade.py" "$cluster" "$dir" "$from" "$to"
