#!/bin/bash
# The steps of a pod of Redpanda's chart that run in the broker's image. Like those, they search responses as text.
set -eu
# shellcheck source=/dev/null
. /chart/variables
host=$HOSTNAME.redpanda.test.svc
start=(redpanda start "--advertise-rpc-addr=$host.:33145")

admin() { curl -sf --cacert /etc/tls/certs/default/ca.crt -X "$1" "https://$host:9644/v1/$2"; }
field() { grep -o "\"$1\": *[^,}]*" | sed 's/^[^:]*: *//'; }
advertise() {
  rpk redpanda config --config /etc/redpanda/redpanda.yaml set "$1" "{\"address\":\"$3\",\"name\":\"$2\",\"port\":$4}"
}

configure() {
  rpk redpanda tune all
  cp /chart/redpanda.yaml /chart/.bootstrap.yaml /etc/redpanda/
  advertise 'redpanda.advertised_kafka_api[0]' internal "$host." 9093
  advertise 'redpanda.advertised_kafka_api[1]' default localhost "$((${HOSTNAME##*-} + 1))9092"
  advertise 'pandaproxy.advertised_pandaproxy_api[0]' internal "$host." 8082
  advertise 'pandaproxy.advertised_pandaproxy_api[1]' default "$HOSTNAME" 30082
}

# The caller repeats a hook or a probe until it succeeds.
case $1 in
  start)
    configure
    exec rpk "${start[@]}"
    ;;
  check)
    configure
    katomic config check "${start[@]}"
    ;;
  post-start)
    id=$(admin GET node_config | field node_id)
    admin DELETE "brokers/$id/maintenance"
    # By these fields, the hook finds an earlier node of this pod that is still in maintenance.
    admin GET brokers | field node_id | grep -x "$id"
    broker=$(admin GET "brokers/$id")
    found=$(for name in internal_rpc_address draining is_alive; do field $name <<<"$broker"; done | xargs)
    [ "$found" = "$host. false true" ]
    ;;
  startup-probe)
    admin GET status/ready | grep ready
    ;;
  pre-stop)
    admin PUT "brokers/$(admin GET node_config | field node_id)/maintenance"
    [ "$(admin GET maintenance | field finished)" = true ]
    ;;
esac
