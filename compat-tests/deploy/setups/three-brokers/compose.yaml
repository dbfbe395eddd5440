# Three brokers without ids. The first has no seeds, and the others name it.
services:
  redpanda-0:
    image: katomic:redpanda
    command:
      - redpanda
      - start
      - --mode dev-container
      - --smp 1
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr internal://redpanda-0:9092,external://localhost:19092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081
      - --pandaproxy-addr internal://0.0.0.0:8082,external://0.0.0.0:18082
      - --advertise-pandaproxy-addr internal://redpanda-0:8082,external://localhost:18082
      - --rpc-addr redpanda-0:33145
      - --advertise-rpc-addr redpanda-0:33145
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["redpanda-0:/var/lib/redpanda/data"]
    healthcheck:
      test: [CMD, rpk, cluster, health, --exit-when-healthy]
      interval: 2s

  redpanda-1:
    image: katomic:redpanda
    command:
      - redpanda
      - start
      - --mode dev-container
      - --smp 1
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:29092
      - --advertise-kafka-addr internal://redpanda-1:9092,external://localhost:29092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:28081
      - --pandaproxy-addr internal://0.0.0.0:8082,external://0.0.0.0:28082
      - --advertise-pandaproxy-addr internal://redpanda-1:8082,external://localhost:28082
      - --rpc-addr redpanda-1:33145
      - --advertise-rpc-addr redpanda-1:33145
      - --seeds redpanda-0:33145
    depends_on: [redpanda-0]
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["redpanda-1:/var/lib/redpanda/data"]
    healthcheck:
      test: [CMD, rpk, cluster, health, --exit-when-healthy]
      interval: 2s

  redpanda-2:
    image: katomic:redpanda
    command:
      - redpanda
      - start
      - --mode dev-container
      - --smp 1
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:39092
      - --advertise-kafka-addr internal://redpanda-2:9092,external://localhost:39092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:38081
      - --pandaproxy-addr internal://0.0.0.0:8082,external://0.0.0.0:38082
      - --advertise-pandaproxy-addr internal://redpanda-2:8082,external://localhost:38082
      - --rpc-addr redpanda-2:33145
      - --advertise-rpc-addr redpanda-2:33145
      - --seeds redpanda-0:33145
    depends_on: [redpanda-0]
    ports: ["127.0.0.1:39092:39092"]
    volumes: ["redpanda-2:/var/lib/redpanda/data"]
    healthcheck:
      test: [CMD, rpk, cluster, health, --exit-when-healthy]
      interval: 2s

volumes:
  redpanda-0:
  redpanda-1:
  redpanda-2:
