# PostgreSQL with an outbox table, one node, and the relay between them (docs/relay.md), on this machine only:
#
#   docker compose -f docker/compose.relay.yaml up --build
#
# Insert a row, and read its record:
#
#   docker compose -f docker/compose.relay.yaml exec postgres psql -U shop \
#     -c "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', '7', '{}')"
#   docker compose -f docker/compose.relay.yaml exec katomic katomic topic consume outbox.event.order
#
# Kafka is at localhost:19092, and the status page at http://localhost:19644.
name: katomic-relay

x-relay: &relay
  image: katomic
  pull_policy: never
  # The image's health check asks a node.
  healthcheck: {disable: true}
  environment: {KATOMIC_BOOTSTRAP: "katomic:9092", PGHOST: postgres, PGUSER: shop, PGPASSWORD: shop}

services:
  postgres:
    image: postgres:17
    command: [postgres, -c, wal_level=logical, -c, max_slot_wal_keep_size=10GB]
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: shop}
    # While the image runs outbox.sql, its server listens only on a socket.
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 120}
    volumes: ["./outbox.sql:/docker-entrypoint-initdb.d/outbox.sql:ro", "postgres:/var/lib/postgresql/data"]

  katomic:
    image: katomic
    pull_policy: never
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      KATOMIC_KAFKA_ADDR: internal://0.0.0.0:9092,external://0.0.0.0:19092
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic:9092,external://localhost:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:19644:9644"]
    volumes: ["katomic:/var/lib/katomic"]

  init:
    <<: *relay
    command: [relay, init, orders, --existing=send]
    depends_on:
      postgres: {condition: service_healthy}
      katomic: {condition: service_healthy}

  relay:
    <<: *relay
    command: [relay, run, orders]
    restart: unless-stopped
    depends_on:
      init: {condition: service_completed_successfully}

volumes:
  postgres:
  katomic:
