#!/usr/bin/env bash
# Runs real applications on default settings while the broker is restarted, and checks what they stored.
#
#   compat-tests/apps/run.sh APP...|all [--target katomic|kafka] [--nodes 1|3|both] [--signal term|kill|both]
#                            [--restarts N] [--patience SECONDS] [--set KEY=VALUE]... [--keep]
#
#   APP          flink, flink-commit, streams, debezium, spring, quix or fanout
#   --target     the broker (default katomic: KATOMIC_BIN, or an optimised build of this tree)
#   --nodes      the size of the cluster; of three nodes the leader is restarted (default both)
#   --signal     term is a planned restart, kill is kill -9 (default both)
#   --restarts   restarts in each case (default 3)
#   --patience   the longest wait for any one event (default 180)
#   --set        a broker setting; may be repeated
#   --keep       keeps the logs and data of cases that pass, too
#
# A case is one application, one cluster size and one signal. The last line is `N passed, N failed`; the exit code is 1
# if a case failed.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/install.sh"
ALL=(flink flink-commit streams debezium spring quix fanout)

usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }

apps=() options=() target=katomic
while [ $# -gt 0 ]; do
  case $1 in
    --target) target=${2:?}; shift ;;
    --nodes | --signal | --restarts | --patience | --set) options+=("$1" "${2:?}"); shift ;;
    --keep) options+=("$1") ;;
    all) apps+=("${ALL[@]}") ;;
    *) [[ " ${ALL[*]} " == *" $1 "* ]] || usage; apps+=("$1") ;;
  esac
  shift
done
[ ${#apps[@]} -gt 0 ] || usage

install_python
for app in "${apps[@]}"; do
  folder=${app%-commit}
  [ ! -e "$APPS/$folder/pom.xml" ] || build_java "$folder"
done
case $target in
  katomic) need curl "apt-get install curl"; program=$(katomic_bin) ;;
  kafka) need_java; program=$(kafka_peer) ;;
  *) usage ;;
esac

# -B keeps byte code out of the tree.
python=(env PYTHONPATH="$ROOT/scripts/lib" "$CACHE/venv/bin/python" -B)
output=$(cd "$APPS/driver" && "${python[@]}" -m unittest test_records 2>&1) || die "the checker fails its own tests: $output"
exec "${python[@]}" "$APPS/driver/main.py" --target "$target" --program "$program" --cache "$CACHE" "${options[@]}" "${apps[@]}"
