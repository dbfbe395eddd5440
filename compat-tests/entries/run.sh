#!/usr/bin/env bash
# Counts the log entries of each client's transactions, and compares them with the table in docs/compatibility.md.
# Every client runs in a process of its own, with its default settings.
# usage: compat-tests/entries/run.sh      KATOMIC_BIN=path does not build
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 0 ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need curl "apt-get install curl"
need jq "apt-get install jq"
need go "apt-get install golang (1.26 or later)"
need_java
python=$(python_venv) kafkajs=$(kafkajs_folder) binary=$(katomic_bin) port=$(free_port 3) dir=$(mktemp -d)
address=127.0.0.1:$port admin=127.0.0.1:$((port + 1)) transactions=600 failed=''
cd "$COMPAT/entries"
"$binary" serve --data-dir "$dir/data" --kafka-addr "$address" --admin-addr "$admin" \
  --rpc-addr "127.0.0.1:$((port + 2))" 2>"$dir/log" &
node=$!
trap 'kill "$node" || true; wait; rm -rf "$dir"' EXIT
curl -fs --retry 30 --retry-delay 1 --retry-all-errors "$admin/v1/status/ready" >/dev/null
"$binary" topic create entries --bootstrap "$address" >/dev/null

metric() { curl -fsS "$admin/metrics" | awk -v name="$1" '$1 == name { value = $2 } END { print value + 0 }'; }

# count ROW REASON COMMAND...: ROW begins the client's row in the table. REASON is why its transactions are logged.
count() {
  local row=$1 reason=$2 id=${1//[^a-zA-Z0-9]/}-$RANDOM expected entries logged told
  local reasons="katomic_txn_logged_reasons_total{reason=\"$reason\"}"
  expected=$(grep -m 1 -F "| $row" "$ROOT/docs/compatibility.md" | awk -F '|' -v n=$transactions '{ print $5 * n }')
  entries=$(metric katomic_txn_raft_entries_total) logged=$(metric "$reasons")
  timeout 300 "${@:3}" "$address" "$id" "$transactions" >"$dir/out" 2>&1 || { tail "$dir/out" >&2; die "FAIL $row"; }
  entries=$(($(metric katomic_txn_raft_entries_total) - entries)) logged=$(($(metric "$reasons") - logged))
  told=$("$binary" txn describe "$id" --bootstrap "$address" --json | jq -r '.[0].logged // "none"')
  echo "$row: $entries entries for $transactions transactions, expected $expected; reason to log: $told"
  # A producer's first transactions are logged, and so are three more whenever the machine stalls.
  ((entries >= expected && entries <= expected + transactions / 20)) && [ "$told" = "$reason" ] || failed+=" [$row]"
  [ "$reason" = none ] || [ "$logged" = "$transactions" ] || failed+=" [$row: the metric counts $logged]"
}

for version in 4.4 3.7 2.8; do
  mvn -q -B -f ../java/kafka-clients/pom.xml -P "$version" -Dbuild.dir="$dir/java" dependency:build-classpath \
    -Dmdep.outputFile="$dir/classpath"
  count "Java client | ${version/2.8/3.7.2, 2.8}" none java -cp "$(cat "$dir/classpath")" Commits.java
done
for client in franz-go sarama; do
  go build -C "../go/$client" -mod=readonly -o "$dir/$client" ./commits
  count "$client" none "$dir/$client"
done
count librdkafka none "$python" -B commits.py confluent-kafka
count aiokafka client "$python" -B commits.py aiokafka
count kafka-python client "$python" -B commits.py kafka-python
count KafkaJS client env NODE_PATH="$kafkajs/node_modules" node commits.js
[ -z "$failed" ] || die "FAIL$failed"
echo "entries: PASS"
