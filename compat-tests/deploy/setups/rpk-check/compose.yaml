# One broker with a volume, and a health check that searches the output of rpk.
services:
  redpanda:
    image: katomic:redpanda
    command:
      - redpanda
      - start
      - --mode dev-container
      - --memory 1G
      - --default-log-level=warn
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr internal://redpanda:9092,external://localhost:19092
      - --rpc-addr redpanda:33145
      - --advertise-rpc-addr redpanda:33145
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["data:/var/lib/redpanda/data"]
    healthcheck:
      test: ["CMD-SHELL", "rpk cluster health | grep -E 'Healthy:.+true' || exit 1"]
      interval: 2s

volumes:
  data:
