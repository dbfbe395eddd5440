# Two jobs that start together with the broker: a script that changes cluster settings, and a plain rpk command.
services:
  redpanda:
    image: katomic:redpanda
    command: >-
      redpanda start --mode dev-container --smp 1
      --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      --advertise-kafka-addr internal://redpanda:9092,external://localhost:19092
    ports: ["127.0.0.1:19092:19092"]

  settings:
    image: katomic:redpanda
    depends_on: [redpanda]
    entrypoint: [/bin/bash, -ec]
    command:
      - |
        until rpk cluster health --api-urls redpanda:9644 --watch --exit-when-healthy; do sleep 1; done
        rpk cluster config set auto_create_topics_enabled false -X admin.hosts=redpanda:9644
        rpk cluster config set default_topic_partitions=4 -X admin.hosts=redpanda:9644
        rpk cluster config set log_retention_ms -X admin.hosts=redpanda:9644 -- -1
        for topic in orders payments orders; do
          rpk topic create "$$topic" --brokers redpanda:9092 | grep -E 'OK|TOPIC_ALREADY_EXISTS'
        done
        rpk topic alter-config payments --set retention.ms=86400000 --brokers redpanda:9092

  topics:
    image: katomic:redpanda
    depends_on:
      settings: {condition: service_completed_successfully}
    command:
      - topic create customers -p 2 -r 1
      - -c cleanup.policy=compact
      - -X brokers=redpanda:9092
