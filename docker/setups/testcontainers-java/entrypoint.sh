#!/usr/bin/env bash
# Waits until the test knows the published port and has replaced the configuration.
while ! grep -q '^# From the test' /etc/redpanda/redpanda.yaml; do sleep 0.1; done
exec /entrypoint.sh "$@"
