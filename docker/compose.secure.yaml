# Three nodes with TLS on every port, SCRAM logins and ACLs, on this machine only:
#
#   docker/certificates.sh
#   export KATOMIC_PASSWORD=...      # of the superuser `admin`, who is created at the first start
#   docker compose -f docker/compose.secure.yaml up --build
#
# Kafka is at localhost:19092, 29092 and 39092 (in the network at katomic-1:9092 and so on), with SASL_SSL and the authority
# docker/certificates/ca.pem. The admin ports are at https://localhost:19644, 29644 and 39644. docs/security.md shows how to
# create users and ACLs. The schema registry is at https://localhost:18081, 28081 and 38081, and the HTTP proxy at 18082,
# 28082 and 38082. Both need a login and follow the ACLs.
name: katomic-secure

x-node: &node
  image: katomic
  pull_policy: never
  restart: unless-stopped
  # A stop gives leadership away and writes a checkpoint, within 5 s.
  stop_grace_period: 20s
  command:
    - serve
    - --mode=production
    - --set=listener.security.protocol.map=internal:SASL_SSL,external:SASL_SSL,admin:SSL,schema-registry:SASL_SSL,http-proxy:SASL_SSL
    - --set=ssl.keystore.location=/etc/katomic/tls/node.pem
    - --set=ssl.truststore.location=/etc/katomic/tls/ca.pem
    - --set=authorizer.class.name=StandardAuthorizer
    - --set=super.users=User:admin
    - --set=katomic.admin.require.auth=true
    - --set=katomic.rpc.tls=require
    - --set=katomic.rpc.principals=User:CN=katomic
  # The image's own check uses plain HTTP. Readiness needs no password.
  healthcheck:
    test: [CMD, /usr/bin/katomic, health, "--admin-addr=127.0.0.1:9644", --tls-ca=/etc/katomic/tls/ca.pem]
    interval: 5s
    timeout: 5s
    start_period: 60s
    retries: 3

x-cluster: &cluster
  KATOMIC_SEEDS: katomic-1:33145,katomic-2:33145,katomic-3:33145
  KATOMIC_KAFKA_ADDR: internal://0.0.0.0:9092,external://0.0.0.0:19092
  KATOMIC_SCHEMA_REGISTRY_ADDR: 0.0.0.0:8081
  KATOMIC_PANDAPROXY_ADDR: 0.0.0.0:8082
  RP_BOOTSTRAP_USER: "admin:${KATOMIC_PASSWORD:?set it to the password of the user admin}"

services:
  katomic-1:
    <<: *node
    # Only this service builds the image, because parallel builds of one tag can fail with "already exists".
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      <<: *cluster
      KATOMIC_NODE_ID: "1"
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic-1:9092,external://localhost:19092
      KATOMIC_ADVERTISE_RPC_ADDR: katomic-1:33145
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19644:9644", "127.0.0.1:18081:8081", "127.0.0.1:18082:8082"]
    volumes: ["katomic-1:/var/lib/katomic", "./certificates/node:/etc/katomic/tls:ro"]

  katomic-2:
    <<: *node
    environment:
      <<: *cluster
      KATOMIC_NODE_ID: "2"
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic-2:9092,external://localhost:29092
      KATOMIC_ADVERTISE_RPC_ADDR: katomic-2:33145
    ports: ["127.0.0.1:29092:19092", "127.0.0.1:29644:9644", "127.0.0.1:28081:8081", "127.0.0.1:28082:8082"]
    volumes: ["katomic-2:/var/lib/katomic", "./certificates/node:/etc/katomic/tls:ro"]

  katomic-3:
    <<: *node
    environment:
      <<: *cluster
      KATOMIC_NODE_ID: "3"
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic-3:9092,external://localhost:39092
      KATOMIC_ADVERTISE_RPC_ADDR: katomic-3:33145
    ports: ["127.0.0.1:39092:19092", "127.0.0.1:39644:9644", "127.0.0.1:38081:8081", "127.0.0.1:38082:8082"]
    volumes: ["katomic-3:/var/lib/katomic", "./certificates/node:/etc/katomic/tls:ro"]

volumes:
  katomic-1:
  katomic-2:
  katomic-3:
