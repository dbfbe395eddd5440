# The shape of Redpanda's quickstart, without its object store, Console and data transform: three brokers with SASL,
# the first as the seed of the others, and jobs whose commands go to rpk.
x-broker: &broker
  image: katomic:redpanda
  environment: {RP_BOOTSTRAP_USER: "chief:pw"}
  volumes: ["./bootstrap.yaml:/etc/redpanda/.bootstrap.yaml"]
  healthcheck:
    test: [CMD, rpk, cluster, info, -X, user=chief, -X, pass=pw]
    interval: 2s

x-job: &job
  image: katomic:redpanda
  volumes: ["./order.json:/etc/redpanda/order.json"]
  depends_on:
    redpanda-0: {condition: service_healthy}

services:
  redpanda-0:
    <<: *broker
    command:
      - redpanda start --mode dev-container --smp 1
      - --rpc-addr redpanda-0:33145 --advertise-rpc-addr redpanda-0:33145
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr internal://redpanda-0:9092,external://localhost:19092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081
    ports: ["127.0.0.1:19092:19092"]

  redpanda-1:
    <<: *broker
    command:
      - redpanda start --mode dev-container --smp 1 --seeds redpanda-0:33145
      - --rpc-addr redpanda-1:33145 --advertise-rpc-addr redpanda-1:33145
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:29092
      - --advertise-kafka-addr internal://redpanda-1:9092,external://localhost:29092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:28081
    ports: ["127.0.0.1:29092:29092"]

  redpanda-2:
    <<: *broker
    command:
      - redpanda start --mode dev-container --smp 1 --seeds redpanda-0:33145
      - --rpc-addr redpanda-2:33145 --advertise-rpc-addr redpanda-2:33145
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:39092
      - --advertise-kafka-addr internal://redpanda-2:9092,external://localhost:39092
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:38081
    ports: ["127.0.0.1:39092:39092"]

  topic:
    <<: *job
    command: [topic create orders, "-X brokers=redpanda-0:9092", -X user=chief, -X pass=pw]

  schema:
    <<: *job
    command:
      - registry schema create order --schema /etc/redpanda/order.json
      - -X registry.hosts=redpanda-0:8081 -X user=chief -X pass=pw
