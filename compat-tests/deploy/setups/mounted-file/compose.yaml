# The image's own command, with everything in mounted files.
services:
  broker:
    image: katomic:redpanda
    ports: ["127.0.0.1:19092:19092"]
    volumes:
      - ./redpanda.yaml:/etc/redpanda/redpanda.yaml:ro
      - ./bootstrap.yaml:/etc/redpanda/.bootstrap.yaml:ro
      - data:/var/lib/redpanda/data
    healthcheck:
      test: rpk cluster health -e && rpk topic list
      interval: 2s

volumes:
  data:
