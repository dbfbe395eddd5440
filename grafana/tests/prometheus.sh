# Sourced by grafana/test.sh and scripts/operators_day.sh: a Prometheus that looks at the nodes of the cluster in $dir.

address_of() { (. "$dir/node-$1/ports" && echo "$HOST:$ADMIN"); }

# start_prometheus: looks every second, at rules whose times are seconds where they say minutes: how long something must be so, over
# how long it is measured, and how old a transaction may be. What is slow takes half a second, or it would always be so on a busy
# machine. Sets $prometheus, its address, and $prometheus_pid.
start_prometheus() {
  local port n targets=
  mkdir "$dir/rules"
  for n in "$ROOT"/grafana/alerts/*.yaml; do
    sed -E -e 's/^( *for:).*/\1 1s/' -e 's/\[[0-9]+[mh]\]/[15s]/g' -e 's/(katomic_txn_oldest_open_seconds\) >) 450/\1 5/' \
      -e 's/(uptime_seconds_total <) 3600/\1 15/' -e 's/offset 1h/offset 15s/' \
      -e '/histogram_quantile/,/>/s/> 0\.0?[15]$/> 0.5/' "$n" >"$dir/rules/$(basename "$n")"
  done
  for n in 1 2 3; do targets+="${targets:+, }'$(address_of "$n")'"; done
  cat >"$dir/prometheus.yml" <<YAML
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: ['$dir/rules/*.yaml']
scrape_configs:
  - {job_name: katomic, static_configs: [{targets: [$targets]}]}
YAML
  port=$(free_port)
  prometheus=http://127.0.0.1:$port
  prometheus --config.file="$dir/prometheus.yml" --storage.tsdb.path="$dir/prometheus" --web.listen-address="127.0.0.1:$port" \
    >"$dir/prometheus.log" 2>&1 </dev/null &
  prometheus_pid=$!
  for n in $(seq 200); do
    ! curl -fsS "$prometheus/-/ready" >/dev/null 2>&1 || return 0
    sleep 0.1
  done
  die "Prometheus does not start: $(tail -3 "$dir/prometheus.log")"
}
