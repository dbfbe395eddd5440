# Three nodes, Prometheus and Grafana, on this machine only:
#
#   docker compose -f docker/compose.yaml up --build
#
# Kafka is at localhost:19092, 29092 and 39092 (in the network at katomic-1:9092 and so on), Grafana at http://localhost:3000,
# Prometheus at http://localhost:9090, each node's health and metrics at http://localhost:19644, 29644 and 39644.
# The schema registry is at http://localhost:18081, 28081 and 38081, and the HTTP proxy at 18082, 28082 and 38082.
name: katomic

x-node: &node
  image: katomic
  pull_policy: never
  restart: unless-stopped
  # A stop gives leadership away and writes a checkpoint, within 5 s.
  stop_grace_period: 20s

x-cluster: &cluster
  KATOMIC_SEEDS: katomic-1:33145,katomic-2:33145,katomic-3:33145
  KATOMIC_KAFKA_ADDR: internal://0.0.0.0:9092,external://0.0.0.0:19092
  KATOMIC_SCHEMA_REGISTRY_ADDR: 0.0.0.0:8081
  KATOMIC_PANDAPROXY_ADDR: 0.0.0.0:8082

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
    volumes: ["katomic-1:/var/lib/katomic"]

  katomic-2:
    <<: *node
    environment:
      <<: *cluster
      KATOMIC_NODE_ID: "2"
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic-2:9092,external://localhost:29092
      KATOMIC_ADVERTISE_RPC_ADDR: katomic-2:33145
    ports: ["127.0.0.1:29092:19092", "127.0.0.1:29644:9644", "127.0.0.1:28081:8081", "127.0.0.1:28082:8082"]
    volumes: ["katomic-2:/var/lib/katomic"]

  katomic-3:
    <<: *node
    environment:
      <<: *cluster
      KATOMIC_NODE_ID: "3"
      KATOMIC_ADVERTISE_KAFKA_ADDR: internal://katomic-3:9092,external://localhost:39092
      KATOMIC_ADVERTISE_RPC_ADDR: katomic-3:33145
    ports: ["127.0.0.1:39092:19092", "127.0.0.1:39644:9644", "127.0.0.1:38081:8081", "127.0.0.1:38082:8082"]
    volumes: ["katomic-3:/var/lib/katomic"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../grafana/alerts:/etc/prometheus/alerts:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      # Whoever reaches the port may look.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/overview.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  katomic-1:
  katomic-2:
  katomic-3:
  prometheus:
  grafana:
