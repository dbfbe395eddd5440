#!/usr/bin/env bash
# sarama's functional tests, against three nodes behind toxiproxy.
#   upstream/sarama/run.sh [--target katomic|kafka] [--keep]
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
suite sarama "$@"
need go "apt-get install golang (1.27 or later)"

# The version is that of the cases in go/sarama. Its tests are built where they are, in the module cache.
version=$(sed -n 's/.*IBM\/sarama v\([0-9.]*\)$/\1/p' "$COMPAT/go/sarama/go.mod")
source=$(cd "$COMPAT/go/sarama" && go_module github.com/IBM/sarama)
(cd "$source" && go test -mod=readonly -tags functional -c -o "$cache/sarama.test" .) || die "go test -c failed"
[ -x "$cache/server" ] || GOBIN=$cache go install github.com/Shopify/toxiproxy/v2/cmd/server@v2.5.0 || die "toxiproxy does not build"

# The tests know five brokers at these addresses; the fourth and fifth are the first again.
set_up_broker sarama "$STATE_DIR" 3 29091
echo auto.create.topics.enable=false >"$STATE_DIR/sarama/settings"
set_txn_order sarama
. "$STATE_DIR/sarama/ports"
for n in 1 2 3 4 5; do
  printf '{"name": "kafka%d", "listen": "127.0.0.1:%d", "upstream": "127.0.0.1:%d", "enabled": true}\n' \
    $n $((29090 + n)) "${PORT[(n - 1) % 3]}"
done | python3 -c 'import json, sys; print(json.dumps([json.loads(line) for line in sys.stdin]))' >"$STATE_DIR/proxies.json"
control=$(free_port)
"$cache/server" -host 127.0.0.1 -port "$control" -config "$STATE_DIR/proxies.json" >"$STATE_DIR/toxiproxy.log" 2>&1 &
proxy=$!
trap 'end_process "$proxy" "$STATE_DIR/proxies.json"' EXIT
"$BROKER" start sarama

# Where the tests stop a broker of their own docker compose, they stop one of these.
mkdir "$STATE_DIR/bin"
printf '#!/bin/sh\n[ "$1" = compose ] && exec "$BROKER" "$2" sarama "${3#kafka-}"\n' >"$STATE_DIR/bin/docker"
chmod +x "$STATE_DIR/bin/docker"
export PATH=$STATE_DIR/bin:$PATH TOXIPROXY_ADDR=http://127.0.0.1:$control KAFKA_VERSION=4.3.0
cd "$source"
run_gotest "upstream/sarama $version" "$lists/expected.txt" "$cache/sarama.test" -test.timeout 20m \
  -test.run "${CASE:-^(TestFunc|TestVersionMatrix|TestConsumer|TestReadOnly|TestAsyncProducerRemote|TestInterceptors)}"
