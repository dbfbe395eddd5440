#!/usr/bin/env bash
# Runs the client suites' transaction cases against a secured Katomic: TLS with SCRAM, mutual TLS and OAUTHBEARER.
#
#   run.sh [--full] [--keep] [RUN]...
#
#   --full   all transaction cases that need no relay, and then the failover cases on three nodes
#   --keep   leaves the nodes' data and all output where they are, and says where; so does a failure
#   RUN      only that run: java-scram, java-mtls, java-oauth, librdkafka-scram, librdkafka-mtls, librdkafka-oauth,
#            franz-go-scram, sarama-scram, kafkajs-scram, aiokafka-scram or checks
#
#   KATOMIC_BIN=path   do not build
#
# The last line is `N passed, N failed, N skipped`; the exit code is 1 if a case failed or did not run.
set -euo pipefail
HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=../../lib.sh
. "$HERE/../../lib.sh"
# shellcheck source=cluster.sh
. "$HERE/cluster.sh"
# shellcheck source=checks.sh
. "$HERE/checks.sh"

QUICK=(txn_commit txn_abort txn_offsets txn_offsets_visible_together zombie_fenced txn_timeout)
MORE=(txn_empty aborted_never_visible_tailing aborted_never_visible_fresh multi_topic_whole_or_absent
  broker_killed_in_txn)
FAILOVERS=(leader_killed_before_commit leader_stopped_before_commit leader_killed_between_txns
  leader_stopped_between_txns)
REAUTH_MS=3000

# For each run: the suite, the login, and whether the client can log in again on an open connection (KIP-368).
declare -A RUNS=(
  [java-scram]="java/kafka-clients SCRAM-SHA-512 reauth"
  [java-mtls]="java/kafka-clients mtls"
  [java-oauth]="java/kafka-clients OAUTHBEARER reauth"
  [librdkafka-scram]="python/confluent-kafka SCRAM-SHA-256 reauth"
  [librdkafka-mtls]="python/confluent-kafka mtls"
  [librdkafka-oauth]="python/confluent-kafka OAUTHBEARER reauth"
  [franz-go-scram]="go/franz-go SCRAM-SHA-256 reauth"
  [sarama-scram]="go/sarama SCRAM-SHA-512 reauth"
  [kafkajs-scram]="node/kafkajs SCRAM-SHA-256 reauth"
  [aiokafka-scram]="python/aiokafka SCRAM-SHA-512"
)
# The cases mostly wait, so the lanes run at the same time. Java's runs share a build, and so a lane.
LANES=(
  "java-scram java-mtls java-oauth"
  "librdkafka-scram librdkafka-mtls aiokafka-scram"
  "franz-go-scram sarama-scram kafkajs-scram"
  "checks librdkafka-oauth"
)

# cases_of RUN NODES: prints the cases, one a line.
cases_of() {
  local cases=("${QUICK[@]}")
  [ -z "$full" ] || cases+=("${MORE[@]}")
  [ "$2" = 1 ] || cases=(txn_offsets txn_timeout "${FAILOVERS[@]}")
  # Java and sarama log in again only on a busy connection, which txn_timeout does not have. sarama's needs the relay.
  case $1-$full in
    java-scram-yes | java-oauth-yes) cases+=(txn_outlives_login) ;;
    java-scram- | java-oauth- | sarama-*) cases=("${cases[@]/txn_timeout/txn_outlives_login}") ;;
  esac
  printf '%s\n' "${cases[@]}"
}

# run_suite RUN NODES: runs one suite with one login against a cluster of its own.
run_suite() {
  local suite login reauth
  read -r suite login reauth <<<"${RUNS[$1]}"
  start_cluster "$2" "$login" ${reauth:+"$REAUTH_MS"}
  use_login "$login"
  [ "$suite" != go/sarama ] || export GOFLAGS="${GOFLAGS:-} -tags=secured"
  CASES=$(cases_of "$1" "$2" | xargs) TARGET=katomic NODES=$2 REPLICAS=$2 BROKER=$COMPAT/broker.sh \
    RELAY_BOOTSTRAP='' KAFKA_CLIENTS=4.4 "$COMPAT/$suite/run.sh" || record suite fail "$suite/run.sh ended with $?"
  [ -z "$reauth" ] || check logged_in_again python3 "$HERE/logged_in_again.py" "$STATE_DIR"/main/data/*/out.log
}

# expected RUN NODES: prints the cases that the run must pass, one a line.
expected() {
  if [ "$1" = checks ]; then printf '%s\n' "${CHECKS[@]}"; return; fi
  cases_of "$1" "$2"
  [[ ${RUNS[$1]} != *reauth ]] || echo logged_in_again
}

# lane NODES RUN...: does the wanted ones of these runs in turn.
lane() {
  local nodes=$1 run began
  for run in "${@:2}"; do
    [[ " ${wanted[*]} " == *" $run "* && $run-$nodes != checks-3 ]] || continue
    export STATE_DIR=$WORK/$run-$nodes RESULTS=$WORK/$run-$nodes/results.tsv
    began=$SECONDS
    if [ "$run" = checks ]; then run_checks; else run_suite "$run" "$nodes"; fi >"$STATE_DIR/out.log" 2>&1 &
    wait $! || record suite fail "the run ended with $?"
    end_cluster "$STATE_DIR"
    echo "== $run, $nodes node(s): $((SECONDS - began)) s"
  done
}

# judge RUN NODES: prints a result for each expected case. A case that was skipped or did not run has failed.
judge() {
  local dir=$WORK/$1-$2
  expected "$1" "$2" | awk -F'\t' -v OFS='\t' -v run="$1, $2 node(s)" '
    FILENAME != "-" { result[$2] = $3; note[$2] = $4; if ($2 == "suite") print run, $2, $3, $4; next }
    { print run, $1, result[$1] == "pass" ? "pass" : "fail", $1 in note ? note[$1] : "did not run" }
  ' "$dir/results.tsv" - >"$dir/judged.tsv"
  # A suite also lists the cases that it was told to leave out.
  ! grep -q $'\tfail\t' "$dir/judged.tsv" || { grep -v 'did not run$' "$dir/out.log" | tail -n 40 >&2 || true; }
  cat "$dir/judged.tsv"
}

# run_all NODES: does the wanted runs on clusters of that size, and adds their results to the total.
run_all() {
  local run runs names=()
  for run in "${wanted[@]}"; do
    [ "$run-$1" != checks-3 ] || continue
    names+=("$run")
    prepare_cluster "$WORK/$run-$1" "$1"
    : >"$WORK/$run-$1/results.tsv"
  done
  # Each lane is a process group, so that an interrupt can end it.
  set -m
  for run in "${LANES[@]}"; do
    read -r -a runs <<<"$run"
    (set +m && lane "$1" "${runs[@]}") </dev/null &
    lanes+=($!)
  done
  set +m
  wait "${lanes[@]}" || true
  lanes=()
  for run in "${names[@]}"; do judge "$run" "$1" >>"$WORK/results.tsv"; done
}

finish() {
  local code=$? one
  for one in "${lanes[@]}"; do kill -- "-$one" 2>/dev/null || true; done
  for one in "$WORK"/*/main; do [ ! -e "$one/ports" ] || end_cluster "${one%/main}"; done
  end_process "$issuer_pid" "$HERE/issuer.py"
  if [ -n "$keep" ] || [ "$code" != 0 ]; then echo "kept: $WORK" >&2; else rm -rf "$WORK"; fi
}

full='' keep='' issuer_pid='' wanted=() lanes=()
for argument in "$@"; do
  case $argument in
    --full) full=yes ;;
    --keep) keep=yes ;;
    -*) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
    *) [[ " ${LANES[*]} " == *" $argument "* ]] || die "no such run: $argument"; wanted+=("$argument") ;;
  esac
done
[ ${#wanted[@]} -gt 0 ] || read -r -a wanted <<<"${LANES[*]}"
need openssl "apt-get install openssl"
unset CASE FAILOVER "${!COMPAT_TLS_@}" "${!COMPAT_SASL_@}"
# librdkafka fetches tokens with libcurl, which would follow a proxy setting.
export no_proxy=127.0.0.1${no_proxy:+,$no_proxy} COMPAT_CACHE
KATOMIC_BIN=$(katomic_bin)
PYTHON=$(python_venv)
WORK=$(mktemp -d "${TMPDIR:-/tmp}/katomic-secure-clients.XXXXXX")
trap finish EXIT
trap 'exit 130' INT TERM

make_secrets
start_issuer
run_all 1
[ -z "$full" ] || run_all 3
python3 "$COMPAT/results.py" summary "$WORK/results.tsv"
