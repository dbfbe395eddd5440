# SASL from the first start: the superuser comes from RP_BOOTSTRAP_USER, and a job creates the application's user.
services:
  redpanda:
    image: katomic:redpanda
    command:
      - redpanda start --mode dev-container
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr internal://redpanda:9092,external://localhost:19092
    environment:
      RP_BOOTSTRAP_USER: admin:admin-password
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["./bootstrap.yaml:/etc/redpanda/.bootstrap.yaml:ro"]
    healthcheck:
      test: [CMD, rpk, cluster, info, -X, user=admin, -X, pass=admin-password]
      interval: 2s

  users:
    image: katomic:redpanda
    depends_on:
      redpanda: {condition: service_healthy}
    environment:
      RPK_BROKERS: redpanda:9092
      RPK_ADMIN_HOSTS: redpanda:9644
      RPK_USER: admin
      RPK_PASS: admin-password
      RPK_SASL_MECHANISM: SCRAM-SHA-256
    entrypoint: [/bin/bash, -ec]
    command:
      - |
        rpk security user create app -p app-password --mechanism SCRAM-SHA-512
        rpk topic create checked secret
        rpk security acl create --allow-principal User:app --operation read,write,describe --topic checked
        rpk acl create --allow-principal app --operation all --group '*' --transactional-id '*'
