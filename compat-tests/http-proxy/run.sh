#!/usr/bin/env bash
# Two consumer instances of the HTTP proxy share a group with Kafka's Java consumer, under each group protocol.
# usage: compat-tests/http-proxy/run.sh      KATOMIC_BIN=path does not build
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 0 ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need curl "apt-get install curl"
need jq "apt-get install jq"
need_java
tool=$(kafka_peer)/tool
# Its first run downloads Kafka.
"$tool" topics --version >/dev/null
binary=$(katomic_bin) port=$(free_port 4) dir=$(mktemp -d) java=''
"$binary" serve --data-dir "$dir/data" --kafka-addr "127.0.0.1:$port" --admin-addr "127.0.0.1:$((port + 1))" \
  --rpc-addr "127.0.0.1:$((port + 2))" --pandaproxy-addr "127.0.0.1:$((port + 3))" \
  --set num.partitions=3 --set group.consumer.heartbeat.interval.ms=200 2>"$dir/log" &
node=$!
trap 'kill ${java:+"$java"} "$node" || true; wait; rm -rf "$dir"' EXIT
url=http://127.0.0.1:$((port + 3))

post() { curl -fsS "$1" -H 'Content-Type: application/vnd.kafka.json.v2+json' -d "$2"; }
await() {
  local deadline=$((SECONDS + 90))
  until "$@" >/dev/null; do
    [ $SECONDS -lt $deadline ] || { tail "$dir/log" "$dir/errors" >&2; die "FAIL: timed out waiting for: $*"; }
    sleep 0.1
  done
}
owns() { [ "$(for instance in "${@:2}"; do curl -fsS "$instance/offsets"; done | jq -sc 'map(.offsets | length)')" = "$1" ]; }

await curl -fs "$url/status/ready"
for protocol in consumer classic; do
  post "$url/topics/$protocol" '{"records": []}' >/dev/null
  instances=()
  for _ in 1 2; do
    instances+=("$(post "$url/consumers/$protocol" '{"format": "json"}' | jq -r .base_uri)")
    post "${instances[-1]}/subscription" "{\"topics\": [\"$protocol\"]}"
  done
  await owns '[2,1]' "${instances[@]}"
  "$tool" console-consumer --bootstrap-server "127.0.0.1:$port" --topic "$protocol" --group "$protocol" --from-beginning \
    --command-property "group.protocol=$protocol" >"$dir/read" 2>"$dir/errors" &
  java=$!
  # The instances have not polled yet.
  await owns '[1,1]' "${instances[@]}"
  post "$url/topics/$protocol" '{"records": [{"value": 0}, {"value": 1}, {"value": 2}]}' >/dev/null
  await grep -x '[012]' "$dir/read"
  polled=$(for instance in "${instances[@]}"; do curl -fsS "$instance/records?timeout=60000" | jq '.[].value'; done)
  all=$(grep -hx '[012]' "$dir/read" - <<<"$polled" | sort | xargs)
  [ "$all" = '0 1 2' ] || die "FAIL: under the $protocol protocol the three members have read: $all"
  kill "$java"
  wait "$java" || true
  java=''
done
echo "http-proxy: PASS"
