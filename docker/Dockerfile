# Katomic as one static program on an empty base. Built at the root of the repository:
#
#   docker build -f docker/Dockerfile -t katomic .
#   docker buildx build -f docker/Dockerfile --platform linux/amd64,linux/arm64 -t REPOSITORY/katomic --push .
#
# The image for set-ups that were written for Redpanda, with bash, curl and rpk:
#
#   docker build -f docker/Dockerfile --target redpanda -t katomic:redpanda .
#
# Each platform compiles for itself: give buildx a builder of either kind, since emulation takes hours.

# Where the files come from: the stage below, or an image that has them in /image.
# The default stands at FROM, because buildah 1.28 skips a stage that only the default of an ARG names.
ARG FILES

FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN docker/image.sh /image
# The authorities that an S3 server's certificate is checked against.
RUN install -D -m 644 /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ca-certificates.crt

FROM ${FILES:-build} AS files

FROM debian:bookworm-slim AS redpanda
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
COPY --from=files /image/usr/bin/katomic /usr/bin/katomic
RUN --mount=source=docker/redpanda,target=/source /source/install.sh /
# No KATOMIC_ variable is set, because it would override a mounted redpanda.yaml.
USER 101:101
VOLUME /var/lib/redpanda/data
EXPOSE 8081 8082 9092 9644 33145
ENTRYPOINT ["/entrypoint.sh"]
CMD ["redpanda", "start"]

FROM scratch
COPY --from=files /image/ /
# The user of Redpanda's image, so that a set-up's mounts keep their owner. Katomic cannot read Redpanda's data.
USER 101:101
# Topics are created on first use, and fsync is on. By default the node advertises 127.0.0.1, where the ports are published.
# Every other source overrides these, also a mounted file.
ENV KATOMIC_DEFAULT_MODE=dev-container \
    KATOMIC_DEFAULT_DATA_DIR=/var/lib/katomic \
    KATOMIC_DEFAULT_KAFKA_ADDR=0.0.0.0:9092 \
    KATOMIC_DEFAULT_RPC_ADDR=0.0.0.0:33145 \
    KATOMIC_DEFAULT_ADMIN_ADDR=0.0.0.0:9644
VOLUME /var/lib/katomic
# The schema registry and the HTTP proxy if they are turned on, Kafka clients, health and metrics, other nodes.
EXPOSE 8081 8082 9092 9644 33145
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["/usr/bin/katomic", "health"]
ENTRYPOINT ["/usr/bin/katomic"]
CMD ["serve"]
