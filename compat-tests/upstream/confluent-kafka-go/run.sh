#!/usr/bin/env bash
# The integration tests of confluent-kafka-go, over the librdkafka that it brings.
#   upstream/confluent-kafka-go/run.sh [--target katomic|kafka] [--keep]
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
suite confluent-kafka-go "$@"
need go "apt-get install golang (1.27 or later)"
need gcc "apt-get install gcc"

version=2.11.1 binary=$cache/ckgo-2.11.1.test
if [ ! -x "$binary" ]; then
  source=$(cd / && go_module "github.com/confluentinc/confluent-kafka-go/v2@v$version")
  (cd "$source/kafka" && go test -mod=readonly -c -o "$binary" .) || die "go test -c failed"
fi

start_broker confluent-kafka-go num.partitions=4
mkdir "$STATE_DIR/ckgo"
printf '{"Brokers": "%s", "TopicName": "ckgo", "GroupID": "ckgo"}\n' "$BOOTSTRAP" >"$STATE_DIR/ckgo/testconf.json"
cd "$STATE_DIR/ckgo"
run_gotest "upstream/confluent-kafka-go $version" "$lists/expected.txt" "$binary" \
  -test.timeout 10m -test.run "TestIntegration${CASE:+/$CASE}"
