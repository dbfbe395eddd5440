# An older style: rpk is the entry point, and no listener has the default port. The health check names no address.
# A job writes the first records.
services:
  kafka:
    image: katomic:redpanda
    entrypoint: [/usr/bin/rpk, redpanda, start]
    command: >-
      --check=false --reserve-memory 0M --set redpanda.enable_transactions=true
      --kafka-addr inside://0.0.0.0:29092 --kafka-addr outside://0.0.0.0:19092
      --advertise-kafka-addr inside://kafka:29092 --advertise-kafka-addr outside://localhost:19092
      -- --kernel-page-cache 1
    ports: ["127.0.0.1:19092:19092"]
    healthcheck:
      test: [CMD, rpk, cluster, info]
      interval: 2s

  seed:
    image: katomic:redpanda
    depends_on:
      kafka: {condition: service_healthy}
    environment:
      REDPANDA_BROKERS: kafka:29092
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        rpk topic list | grep -q '^greetings ' || rpk topic create greetings
        printf 'en hello\nfr bonjour\n' | rpk topic produce greetings -f '%k %v\n'
