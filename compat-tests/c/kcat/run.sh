#!/usr/bin/env bash
# The kcat suite; called by ../../run.sh, which starts the brokers and sets the environment.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$(dirname "$0")"
: "${RESULTS:?start it with compat-tests/run.sh c/kcat}"

need_kcat

mkdir -p "$STATE_DIR/kcat"
: >"$STATE_DIR/kcat.tsv"
status=0
if [ -z "${FAILOVER:-}" ]; then
  for name in ${CASE:-$(sed -n 's/^case_\(.*\)() {$/\1/p' cases.sh)}; do
    note=
    if timeout -k 10 180 bash cases.sh "$name" >"$STATE_DIR/kcat/$name.out" 2>&1; then
      result=pass
    else
      result=fail note=$(tail -n 5 "$STATE_DIR/kcat/$name.out" | tr '\t\n' '  ') status=1
      cat "$STATE_DIR/kcat/$name.out"
    fi
    printf '%s\t%s\t%s\n' "$name" $result "$note" >>"$STATE_DIR/kcat.tsv"
  done
fi
report "c/kcat $(kcat -V | sed -n 's/^Version \([0-9.]*\).*/\1/p')" --lines "$STATE_DIR/kcat.tsv"
exit $status
