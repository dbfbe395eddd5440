#!/bin/sh
# A pod's probes: curl for startup and liveness, and rpk for readiness.
set -eu
curl -sf -m 5 --cacert /etc/tls/certs/default/ca.crt "https://$SERVICE_NAME.redpanda.test.:9644/v1/status/ready" | grep ready
rpk cluster health | tr '\n' ' ' | grep 'Healthy:.*true'
