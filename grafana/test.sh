#!/usr/bin/env bash
# Tests the dashboards and alert rules of this folder: by themselves, and with a real Prometheus that scrapes three nodes at
# work, of which one is filled up and two are killed.
#
#   grafana/test.sh [--quick] [--keep] [--pictures DIR]     (KATOMIC_BIN=path does not build)
#
#   --quick      without servers
#   --pictures   instead of testing, draws each dashboard after a minute and a half of light work; fails if an alert fires
#
# What the servers wrote is kept with --keep, and if a check fails.
# The last line is `N passed, N failed`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
. "$ROOT/grafana/tests/prometheus.sh"

quick= keep= pictures=
while [ $# -gt 0 ]; do
  case $1 in
    --quick) quick=yes ;;
    --keep) keep=yes ;;
    --pictures) pictures=$(mkdir -p "${2:?}" && cd "$2" && pwd); shift ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done
cd "$ROOT/grafana"
need promtool "apt-get install prometheus"
need prometheus "apt-get install prometheus"
need npm "apt-get install npm"
need python3 "apt-get install python3"

dir= prometheus_pid=
own_cluster grafana "the nodes' logs, prometheus.log"
finish() {
  local code=$?
  [ "$code" = 0 ] || keep=yes
  end_process "$prometheus_pid" "$dir" || true
  end_own_cluster
}
trap finish EXIT

# try NAME COMMAND...: one check; what it says is shown if it fails.
try() {
  if "${@:2}" >"$dir/said" 2>&1; then echo "ok   $1"; else echo "FAIL $1"; sed 's/^/     /' "$dir/said"; fi | tee -a "$dir/results"
}

# ---- by themselves ---------------------------------------------------------------------------------------------------

# Grafana publishes its schema as types. Each dashboard becomes a value that must have them.
fits_schema() {
  local at=$COMPAT_CACHE/grafana-schema file
  mkdir -p "$at"
  [ -e "$at/node_modules/@grafana/schema" ] && [ -e "$at/node_modules/typescript" ] ||
    npm install --prefix "$at" --ignore-scripts --no-audit --no-fund @grafana/schema@13.2.3 typescript@7.0.2 || return 1
  {
    cat tests/schema.ts
    for file in dashboards/*.json; do printf 'export const %s: Checked = ' "$(basename "$file" .json)"; cat "$file"; done
  } >"$at/dashboards.ts"
  "$at/node_modules/.bin/tsc" --noEmit --strict --skipLibCheck --module nodenext --target es2022 "$at/dashboards.ts"
}

every_alert_is_tested() {
  local alert untested=0
  for alert in $(sed -n 's/^ *- alert: //p' alerts/*.yaml); do
    grep -q "alertname=\"$alert\"" tests/alerts.yaml || { echo "$alert never fires in tests/alerts.yaml"; untested=1; }
  done
  return $untested
}

by_themselves() {
  try "the dashboards are what dashboards.py writes" python3 -B dashboards.py --check
  try "the dashboards fit Grafana's schema" fits_schema
  try "promtool check rules" promtool check rules alerts/*.yaml
  try "promtool test rules" promtool test rules tests/alerts.yaml
  try "every alert has a test in which it fires" every_alert_is_tested
}

# ---- with three nodes ------------------------------------------------------------------------------------------------

live() { python3 -B tests/live.py "$prometheus" "$@" | tee -a "$dir/results" || true; }

# What promtool says of a node's page, except of Redpanda's names: they stay as they are.
page_is_clean() {
  curl -fsS "http://$(address_of "$1")/metrics" >"$dir/page"
  { promtool check metrics <"$dir/page" 2>&1 || true; } | grep -vxF \
    -e 'redpanda_application_uptime_seconds_total non-counter metrics should not have "_total" suffix' \
    -e 'redpanda_kafka_consumer_group_lag_sum non-histogram and non-summary metrics should not have "_sum" suffix' \
    -e 'redpanda_raft_leadership_changes counter metrics should have "_total" suffix' \
    -e 'redpanda_schema_registry_cache_schema_count non-histogram and non-summary metrics should not have "_count" suffix' \
    -e 'redpanda_rpc_received_bytes counter metrics should have "_total" suffix' \
    -e 'redpanda_rpc_sent_bytes counter metrics should have "_total" suffix' >"$dir/unclean" || return 0
  cat "$dir/unclean"
  return 1
}

# start_nodes OPTION...: three nodes and their Prometheus. Sets $python and $bootstrap.
start_nodes() {
  local program
  python=$(python_venv)
  program=$(katomic_bin)
  bootstrap=$(KATOMIC_BIN=$program "$cluster" --dir "$dir" up --no-clock --set katomic.checkpoint.interval.ms=2000 \
    --set outbox.fused.enabled=true --set "katomic.store.url=file://$dir/store" --set katomic.backup.retention.ms=3600000 \
    --set 'katomic.http.proxy.addr={http}' --set 'katomic.registry.addr={registry}' "$@")
  start_prometheus
}

# work SECONDS [healthy]: runs the clients.
work() {
  HTTP_PORTS=$(. "$dir/node-1/ports" && echo "$HOST:$REGISTRY $HOST:$HTTP") \
    "$python" -B tests/load.py "$bootstrap" "$@" 2>"$dir/load.log" || die "the load has failed: $(tail -3 "$dir/load.log")"
}

# The nodes share the disk of $dir, because their own small ones would be nearly full. The pictures leave out the first
# seconds, in which the cluster and its clients start.
draw() {
  local load
  start_nodes --no-disks
  work 165 healthy &
  load=$!
  sleep 125
  try "the dashboards of a healthy cluster can be drawn" "$python" -B tests/pictures.py "$prometheus" 90 "$pictures"
  wait "$load"
}

with_nodes() {
  local leader others
  start_nodes
  work 15
  leader=$("$cluster" --dir "$dir" leader)
  others=($(seq 3 | grep -v "$leader"))

  try "promtool check metrics, the leader's page" page_is_clean "$leader"
  try "promtool check metrics, another node's page" page_is_clean "${others[0]}"
  live metrics
  live panels
  live rules
  live quiet KatomicNodeDown KatomicNoLeader KatomicPartitionsUnavailable KatomicUnderReplicated KatomicDiskFull KatomicNodeUnfit
  KATOMIC_UNSAFE_BYPASS_FSYNC=true "$cluster" --dir "$dir" restart "${others[0]}"
  live firing "KatomicFsyncDisabled=instance:$(address_of "${others[0]}")"
  if mountpoint -q "$dir/node-${others[0]}/data"; then
    fallocate -l 5G "$dir/node-${others[0]}/data/filler"
    live firing "KatomicDiskFull=instance:$(address_of "${others[0]}")"
  else
    echo "WARNING: the nodes have no disks of their own here; KatomicDiskFull is tested by promtool only" >&2
  fi
  "$cluster" --dir "$dir" kill "${others[0]}"
  live firing "KatomicNodeDown=instance:$(address_of "${others[0]}")" KatomicUnderReplicated=job:katomic
  "$cluster" --dir "$dir" kill "${others[1]}"
  live firing KatomicNoLeader=job:katomic KatomicPartitionsUnavailable=job:katomic
}

if [ -n "$pictures" ]; then
  draw
else
  by_themselves
  [ -n "$quick" ] || with_nodes
fi
passed=$(grep -c '^ok' "$dir/results" || true) failed=$(grep -c '^FAIL' "$dir/results" || true)
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
