# A script prepares a file with rpk, and then runs the broker without rpk.
services:
  redpanda:
    image: katomic:redpanda
    entrypoint: [/bin/bash, -ec]
    command:
      - |
        rpk redpanda mode production
        rpk redpanda config set 'redpanda.advertised_kafka_api[0]' '{address: localhost, port: 19092}'
        rpk redpanda config set 'redpanda.kafka_api[0].port' 19092
        cp /etc/redpanda/redpanda.yaml '/tmp/node config'
        exec redpanda --redpanda-cfg '/tmp/node config' --smp=1 -m 1G --overprovisioned --default-log-level=info
    ports: ["127.0.0.1:19092:19092"]
    healthcheck:
      test: [CMD, curl, -f, "http://localhost:9644/v1/status/ready"]
      interval: 2s
