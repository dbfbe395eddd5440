#!/usr/bin/env bash
# An operator's day with three nodes at work and a Prometheus that has this project's alerts: faults that make each alert fire and
# their end, which ends it; a rolling restart; another node in place of one that lost its disk. In between every node must be well.
#
#   scripts/operators_day.sh [--keep]      (some minutes; for all faults root; KATOMIC_BIN=path does not build)
#
# The clients are a producer of transactions, two plain ones, and a consumer group. Over the rolling restart no transaction may fail;
# one that the client is told to abort, and runs again by itself, is counted apart. In the end all that was acknowledged must be there.
# Alerts whose faults this machine cannot make are named with the reason. The last line is `operator's day: PASS ...` or `... FAIL ...`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
. "$ROOT/grafana/tests/prometheus.sh"

keep= dir= prometheus_pid=
while [ $# -gt 0 ]; do
  case $1 in
    --keep) keep=yes ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
need prometheus "apt-get install prometheus"
python=$(python_venv)
program=$(katomic_bin)
own_cluster day "the nodes' data and output, prometheus.log, clients.log"
finish() {
  local code=$?
  [ "$code" = 0 ] || keep=yes
  end_process "$prometheus_pid" "$dir" || true
  end_own_cluster
}
trap finish EXIT
KATOMIC_BIN=$program "$cluster" --dir "$dir" up --set log.retention.check.interval.ms=1000 >/dev/null
start_prometheus
# Clients say much about nodes that are gone.
PYTHONPATH=$ROOT/grafana/tests "$python" -B "$COMPAT/python/failover/day.py" "$cluster" "$dir" "$prometheus" "$program" 2>"$dir/clients.log" || {
  grep -v '^%[3-7]|' "$dir/clients.log" >&2 || true
  exit 1
}
