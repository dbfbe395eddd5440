# Sourced by upstream/*/run.sh: what they share.

. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

# suite NAME: the beginning of upstream/NAME/run.sh, the client's own test suite. Called by hand, it goes through run.sh.
# Sources and what is built of them are kept in $cache; $lists is its folder here.
suite() {
  [ -n "${RESULTS:-}" ] || exec "$COMPAT/run.sh" "upstream/$1" "${@:2}"
  cache=$COMPAT_CACHE/upstream/$1
  mkdir -p "$cache"
  lists=$COMPAT/upstream/$1
  cd "$lists"
}

# set_txn_order NAME: makes TXN_ORDER the default order of that broker's transactions.
set_txn_order() {
  [[ $TARGET != katomic || -z ${TXN_ORDER:-} ]] || echo "katomic.default.txn.order=$TXN_ORDER" >>"$STATE_DIR/$1/settings"
}

# start_broker NAME [KEY=VALUE...]: starts a node for it, with these settings; its address is $BOOTSTRAP then.
start_broker() {
  set_up_broker "$1" "$STATE_DIR"
  [ $# = 1 ] || printf '%s\n' "${@:2}" >"$STATE_DIR/$1/settings"
  set_txn_order "$1"
  "$BROKER" start "$1"
  export BOOTSTRAP=127.0.0.1:$(. "$STATE_DIR/$1/ports" && echo "${PORT[0]}")
}

# kafka_jars: the class path of Kafka's tools, clients and tests (upstream/kafka/pom.xml).
kafka_jars() {
  need_java
  local pom=$COMPAT/upstream/kafka/pom.xml path=$COMPAT_CACHE/upstream/kafka/classpath
  if [ ! -s "$path" ] || [ "$pom" -nt "$path" ]; then
    mkdir -p "$(dirname "$path")"
    mvn -q -B -f "$pom" dependency:build-classpath -Dmdep.outputFile="$path" >&2 || die "the jars could not be resolved"
    touch "$path"
  fi
  cat "$path"
}

# report_suite CLIENT LIST (--gotest FILE | ...): adds what the suite's own runner wrote to the results, held against LIST.
report_suite() {
  local client=$1 list=$2
  shift 2
  python3 "$COMPAT/upstream/expected.py" --client "$client" --target "$TARGET" --expected "$list" \
    ${WRITE_EXPECTED:+--write} "$@" | tee "$STATE_DIR/part.tsv" >>"$RESULTS"
  python3 "$COMPAT/results.py" summary "$STATE_DIR/part.tsv" || true
}

# go_module MODULE[@VERSION]: fetches a module and prints the folder of its sources, which is read-only.
go_module() {
  go mod download -json "$1" | python3 -c 'import json, sys; print(json.load(sys.stdin)["Dir"])'
}

# run_gotest CLIENT LIST BINARY ARGUMENT...: runs a compiled Go test, and reports. Its output is kept beside the results.
run_gotest() {
  local client=$1 list=$2 out
  out=$STATE_DIR/$(basename "$list" .txt).$(basename "$3")
  shift 2
  "$@" -test.v=test2json >"$out.out" 2>&1 || true
  go tool test2json <"$out.out" >"$out.json"
  report_suite "$client" "$list" --gotest "$out.json"
}
