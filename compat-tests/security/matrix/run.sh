#!/usr/bin/env bash
# Sends every API at every version, allowed and denied, and compares the answers with Apache Kafka's.
# usage: run.sh [--nodes 3]                compares Katomic with kafka.txt; with 3 nodes, through a follower
#        run.sh --target kafka [--write]   compares Kafka with kafka.txt, or records that file
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }

target=katomic nodes=1 write=false
while [ $# -gt 0 ]; do
  case $1 in
    --target) target=${2:-}; shift ;;
    --nodes) nodes=${2:-}; shift ;;
    --write) write=true ;;
    *) usage ;;
  esac
  shift
done
case $target/$nodes/$write in katomic/[13]/false | kafka/1/*) ;; *) usage ;; esac

need go "apt-get install golang (1.26 or later)"
need curl "apt-get install curl"
if [ "$target" = kafka ]; then program=$(kafka_peer); else program=$(katomic_bin); fi
cd "$(dirname "$0")"
STATE_DIR=$(mktemp -d "${TMPDIR:-/tmp}/katomic-matrix.XXXXXX")
pids=()

finish() {
  local code=$? pid
  [ "$target" != kafka ] || "$program/down" --data "$STATE_DIR/kafka" >/dev/null
  for pid in "${pids[@]}"; do disown "$pid"; end_process "$pid" "$STATE_DIR" KILL; done
  if [ "$code" = 0 ]; then rm -rf "$STATE_DIR"; else echo "kept: $STATE_DIR (the broker's logs)" >&2; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

# Both brokers get these.
settings=(--set super.users=User:ANONYMOUS --set auto.create.topics.enable=true
  --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
  --set 'sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512')
plain=$(free_port "$nodes") sasl=$(free_port "$nodes")

start_kafka() {
  local listeners=PLAINTEXT://127.0.0.1:$plain,SASL://127.0.0.1:$sasl
  local module='org.apache.kafka.common.security.scram.ScramLoginModule required;'
  "$program/up" --single --data "$STATE_DIR/kafka" --port "$plain" "${settings[@]}" \
    --set "listeners=$listeners,CONTROLLER://127.0.0.1:$((plain + 1000))" --set "advertised.listeners=$listeners" \
    --set listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT \
    --set "listener.name.sasl.scram-sha-256.sasl.jaas.config=$module" \
    --set "listener.name.sasl.scram-sha-512.sasl.jaas.config=$module" \
    --set offsets.topic.num.partitions=1 --set transaction.state.log.num.partitions=1 \
    --set controller.quorum.append.linger.ms=0 >/dev/null
}

# With three nodes, this moves $plain and $sasl to a follower.
start_katomic() {
  local rpc admin i leader
  rpc=$(free_port "$nodes") admin=$(free_port "$nodes")
  [ "$nodes" = 1 ] || settings+=(--seeds "$(addresses "$rpc" "$nodes")" --set katomic.proxy=true)
  for ((i = 0; i < nodes; i++)); do
    "$program" serve --node-id $((i + 1)) --data-dir "$STATE_DIR/node-$i" --unsafe-bypass-fsync true "${settings[@]}" \
      --kafka-addr "plain://127.0.0.1:$((plain + i)),sasl://127.0.0.1:$((sasl + i))" \
      --rpc-addr "127.0.0.1:$((rpc + i))" --admin-addr "127.0.0.1:$((admin + i))" \
      --set listener.security.protocol.map=plain:PLAINTEXT,sasl:SASL_PLAINTEXT >"$STATE_DIR/node-$i.log" 2>&1 &
    pids+=($!)
  done
  for ((i = 0; i < nodes; i++)); do
    until curl -fs -o /dev/null -m 2 "http://127.0.0.1:$((admin + i))/v1/status/ready"; do
      if process_gone "${pids[i]}" || [ $((SECONDS - started)) -gt 60 ]; then die "node $((i + 1)) did not start"; fi
      sleep 0.05
    done
  done
  [ "$nodes" != 1 ] || return 0
  leader=$(curl -fsS "http://127.0.0.1:$admin/v1/partitions/redpanda/controller/0" |
    python3 -c 'import json, sys; print(json.load(sys.stdin)["leader_id"])')
  [ "$leader" -ge 1 ] || die "the cluster has no leader"
  plain=$((plain + leader % nodes)) sasl=$((sasl + leader % nodes))
}

go build -mod=readonly -buildvcs=false -o "$STATE_DIR/matrix" .
started=$SECONDS
if [ "$target" = kafka ]; then start_kafka; else start_katomic; fi
"$STATE_DIR/matrix" -target "$target" -write="$write" -plain "127.0.0.1:$plain" -sasl "127.0.0.1:$sasl"
# A panic in one connection's task does not end the node.
[ "$target" = kafka ] || ! grep panicked "$STATE_DIR"/node-*.log || die "a node panicked"
