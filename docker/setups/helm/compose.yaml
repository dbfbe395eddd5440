# The shape of the Helm chart: three pods with TLS. Each pod is two services here, its init
# containers and its broker. The health check is the startup, liveness and readiness probes together.
# helm() in ../setups.py makes ./certificates.
x-init: &init
  image: katomic:redpanda
  entrypoint: [/bin/bash, /chart/init.sh]

x-broker: &broker
  image: katomic:redpanda
  entrypoint: [rpk, redpanda, start]
  healthcheck:
    test: [CMD, /bin/sh, /chart/probes.sh]
    interval: 2s

services:
  init-0:
    <<: *init
    environment: {SERVICE_NAME: redpanda-0}
    volumes: [".:/chart:ro", "config-0:/etc/redpanda"]

  redpanda-0:
    <<: *broker
    command: ["--advertise-rpc-addr=redpanda-0.redpanda.test.:33145"]
    environment: {SERVICE_NAME: redpanda-0}
    networks: {default: {aliases: [redpanda-0.redpanda.test]}}
    ports: ["127.0.0.1:19092:9094"]
    volumes: [".:/chart:ro", "./certificates:/etc/tls/certs/default:ro", "config-0:/etc/redpanda"]
    depends_on:
      init-0: {condition: service_completed_successfully}

  init-1:
    <<: *init
    environment: {SERVICE_NAME: redpanda-1}
    volumes: [".:/chart:ro", "config-1:/etc/redpanda"]

  redpanda-1:
    <<: *broker
    command: ["--advertise-rpc-addr=redpanda-1.redpanda.test.:33145"]
    environment: {SERVICE_NAME: redpanda-1}
    networks: {default: {aliases: [redpanda-1.redpanda.test]}}
    ports: ["127.0.0.1:29092:9094"]
    volumes: [".:/chart:ro", "./certificates:/etc/tls/certs/default:ro", "config-1:/etc/redpanda"]
    depends_on:
      init-1: {condition: service_completed_successfully}

  init-2:
    <<: *init
    environment: {SERVICE_NAME: redpanda-2}
    volumes: [".:/chart:ro", "config-2:/etc/redpanda"]

  redpanda-2:
    <<: *broker
    command: ["--advertise-rpc-addr=redpanda-2.redpanda.test.:33145"]
    environment: {SERVICE_NAME: redpanda-2}
    networks: {default: {aliases: [redpanda-2.redpanda.test]}}
    ports: ["127.0.0.1:39092:9094"]
    volumes: [".:/chart:ro", "./certificates:/etc/tls/certs/default:ro", "config-2:/etc/redpanda"]
    depends_on:
      init-2: {condition: service_completed_successfully}

  post-install:
    image: katomic:redpanda
    entrypoint: [/bin/bash, /chart/post-install.sh]
    volumes: [".:/chart:ro", "./certificates:/etc/tls/certs/default:ro", "config-0:/etc/redpanda"]
    depends_on:
      redpanda-0: {condition: service_healthy}

volumes:
  config-0:
  config-1:
  config-2:
