# One broker with a health check by curl, and flags for the schema registry and the HTTP proxy.
services:
  redpanda:
    image: katomic:redpanda
    command:
      - redpanda start
      - --smp 1
      - --overprovisioned
      - --node-id 0
      - --kafka-addr PLAINTEXT://0.0.0.0:29092,OUTSIDE://0.0.0.0:9092
      - --advertise-kafka-addr PLAINTEXT://redpanda:29092,OUTSIDE://localhost:19092
      - --pandaproxy-addr 0.0.0.0:8082
      - --advertise-pandaproxy-addr localhost:8082
      - --schema-registry-addr 0.0.0.0:8081
    ports: ["127.0.0.1:19092:9092", "127.0.0.1:8081:8081", "127.0.0.1:8082:8082"]
    healthcheck:
      test: curl -f http://localhost:9644/v1/status/ready
      interval: 2s
