#!/bin/bash
# A pod's init containers: one tunes the machine, and one adds the pod's addresses to the configuration.
set -eu
rpk redpanda tune all

file=/etc/redpanda/redpanda.yaml
cat /chart/redpanda.yaml >"$file"
cat /chart/bootstrap.yaml >/etc/redpanda/.bootstrap.yaml
advertise() { rpk redpanda config --config "$file" set "$1" "{\"name\":\"$2\",\"address\":\"$3\",\"port\":$4}"; }
advertise 'redpanda.advertised_kafka_api[0]' internal "$SERVICE_NAME.redpanda.test." 9093
advertise 'redpanda.advertised_kafka_api[1]' default localhost "$((${SERVICE_NAME##*-} + 1))9092"
advertise 'pandaproxy.advertised_pandaproxy_api[0]' internal "$SERVICE_NAME.redpanda.test." 8082
