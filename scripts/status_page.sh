#!/usr/bin/env bash
# Looks at the status page (http://ADMIN/) of a three-node cluster with a real browser, as an operator sees it.
#
#   scripts/status_page.sh [--picture FILE] [--pictures DIR]      (KATOMIC_BIN=path does not build)
#
# --picture keeps a screenshot of the front page, and --pictures one of every view, as PNG.
# The last line is `status page: PASS` or `status page: FAIL ...`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"

keep= dir= picture= pictures=
while [ $# -gt 0 ]; do
  case $1 in
    --picture) picture=$(realpath "${2:?}") ;;
    --pictures) pictures=$(mkdir -p "${2:?}" && realpath "$2") ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift 2
done
need chromium "apt-get install chromium"
python=$(venv_of "$ROOT/compat-tests/operations/status_page")
KATOMIC_BIN=$(katomic_bin)
export KATOMIC_BIN
own_cluster page "the nodes' data and output, the screenshots"
# The stage page-records has the page with records. Without them, a checkpoint would take the log entries from the page.
bootstrap=$("$cluster" --dir "$dir" up --no-namespaces --no-disks --no-clock \
  --set katomic.page.records=false --set katomic.checkpoint.interval.ms=3600000)
admins=$(for n in 1 2 3; do (. "$dir/node-$n/ports" && echo "$HOST:$ADMIN"); done)

"$python" -B "$ROOT/compat-tests/operations/status_page/check.py" "$dir" "${pictures:=$dir}" "$bootstrap" $admins ||
  { echo "status page: FAIL"; exit 1; }
[ -z "$picture" ] || cp "$pictures/overview.png" "$picture"
echo "status page: PASS"
