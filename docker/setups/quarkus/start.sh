#!/bin/bash
# Copied into a container whose shell waits for this file.
/usr/bin/rpk redpanda start --node-id 0 --check=false --overprovisioned --smp 1 --memory 1G --reserve-memory 0M \
  --set redpanda.enable_idempotence=true --set redpanda.enable_transactions=true \
  --set redpanda.auto_create_topics_enabled=true \
  --kafka-addr PLAINTEXT://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092 \
  --advertise-kafka-addr PLAINTEXT://kafka:29092,OUTSIDE://localhost:19092
