#!/bin/bash
# The flags that Testcontainers for .NET writes into its start script.
/usr/bin/rpk redpanda start --smp 1 --memory 1G --mode dev-container \
  --kafka-addr PLAINTEXT://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092 \
  --advertise-kafka-addr PLAINTEXT://127.0.0.1:29092,OUTSIDE://127.0.0.1:19092
