# Sourced by run.sh: the short checks of Kafka's tools, kcat and wrong passwords.
# shellcheck shell=bash

# They run in this order on one node, and later ones use the user and the ACL of earlier ones.
CHECKS=(kcat_scram_sha_256 kcat_scram_sha_512 kcat_plain kafka_configs_user_and_quota kafka_acls_add
  kafka_acls_list_and_remove kafka_configs_delete_user java_wrong_password librdkafka_wrong_password)

# record CASE RESULT [NOTE]
record() { printf 'checks\t%s\t%s\t%s\n' "$1" "$2" "${3:-}" >>"$RESULTS"; }

# check CASE COMMAND...: the case passes if the command does. It runs as a job, because an `if` would turn off `set -e`.
check() {
  local out=$STATE_DIR/$1.out
  "${@:2}" >"$out" 2>&1 &
  if wait $!; then record "$1" pass; else record "$1" fail "$(tail -n 3 "$out" | tr '\t\n' '  ')"; fi
  cat "$out"
}

# has TEXT PART...
has() {
  local part
  for part in "${@:2}"; do [[ $1 == *"$part"* ]] || die "expected '$part' in: $1"; done
}

# refused ERROR COMMAND...: the command must fail, and print ERROR.
refused() {
  local out
  if out=$("${@:2}" 2>&1); then die "expected '$1', but it succeeded: $out"; fi
  has "$out" "$1"
}

# Uses the installed kcat, or unpacks Debian's where the suite c/kcat does.
find_kcat() {
  local build=$COMPAT_CACHE/kcat package
  KCAT=(kcat)
  ! command -v kcat >/dev/null || return 0
  if [ ! -x "$build/usr/bin/kcat" ]; then
    mkdir -p "$build"
    (cd "$build" && apt-get download -q kcat librdkafka1 libyajl2 && for package in *.deb; do dpkg -x "$package" .; done) ||
      die "kcat is missing; install it with: apt-get update && apt-get install kcat"
  fi
  KCAT=(env "LD_LIBRARY_PATH=$(dirname "$(find "$build/usr/lib" -name 'librdkafka.so*' -print -quit)")" "$build/usr/bin/kcat")
}

# kcat_as USER MECHANISM ARGUMENT...
kcat_as() {
  timeout 30 "${KCAT[@]}" -b "$BOOTSTRAP" -X security.protocol=SASL_SSL -X ssl.ca.location="$COMPAT_TLS_CA" \
    -X sasl.username="$1" -X sasl.password="$APP_PASSWORD" -X sasl.mechanism="$2" "${@:3}"
}

# tool_as USER PASSWORD TOOL ARGUMENT...
tool_as() {
  cat >"$STATE_DIR/$1.properties" <<END_OF_SETTINGS
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$COMPAT_TLS_CA
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="$1" password="$2";
END_OF_SETTINGS
  # A tool runs too briefly to gain from the compiler's second stage.
  JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 "$COMPAT/kafka/tool" "$3" --bootstrap-server "$BOOTSTRAP" \
    --command-config "$STATE_DIR/$1.properties" "${@:4}"
}

tool() { tool_as admin "$ADMIN_PASSWORD" "$@"; }

kcat_round_trip() {
  local topic=commit-$1
  as_superuser topic create "$topic"
  kcat_as app "$1" -P -t "$topic" <<<"sent with $1"
  has "$(kcat_as app "$1" -C -t "$topic" -o beginning -c 1)" "sent with $1"
}

kcat_scram_sha_256() { kcat_round_trip SCRAM-SHA-256; }
kcat_scram_sha_512() { kcat_round_trip SCRAM-SHA-512; }
kcat_plain() { kcat_round_trip PLAIN; }

ann_writes() { kcat_as ann SCRAM-SHA-512 -P -t orders <<<order; }

kafka_configs_user_and_quota() {
  local ann=(--entity-type users --entity-name ann)
  tool configs "${ann[@]}" --alter --add-config "SCRAM-SHA-512=[iterations=8192,password=$APP_PASSWORD]"
  tool configs "${ann[@]}" --alter --add-config producer_byte_rate=1048576
  has "$(tool configs "${ann[@]}" --describe)" SCRAM-SHA-512=iterations=8192 producer_byte_rate=1048576
  kcat_as ann SCRAM-SHA-512 -L
}

kafka_acls_add() {
  as_superuser topic create orders
  refused "Topic authorization failed" ann_writes
  tool acls --add --allow-principal User:ann --operation Write --topic orders
  ann_writes
}

kafka_acls_list_and_remove() {
  has "$(tool acls --list --topic orders)" "principal=User:ann, host=*, operation=WRITE, permissionType=ALLOW"
  tool acls --remove --force --allow-principal User:ann --operation Write --topic orders
  refused "Topic authorization failed" ann_writes
}

kafka_configs_delete_user() {
  tool configs --entity-type users --entity-name ann --alter --delete-config SCRAM-SHA-512
  refused "SASL authentication error" kcat_as ann SCRAM-SHA-512 -L -m 2
}

# A client that kept retrying would take its timeout of 60 s. The limit includes the start of the JVM.
java_wrong_password() {
  local began=$SECONDS
  refused SaslAuthenticationException tool_as app wrong topics --list
  [ $((SECONDS - began)) -le 20 ] || die "the error took $((SECONDS - began)) s"
}

librdkafka_wrong_password() {
  COMPAT_SASL_PASSWORD=wrong PYTHONPATH=$COMPAT/python/confluent-kafka "$PYTHON" -B "$HERE/wrong_password.py"
}

run_checks() {
  local name
  find_kcat
  "${KCAT[@]}" -V | grep librdkafka
  start_cluster 1 PLAIN
  use_login SCRAM-SHA-256
  for name in "${CHECKS[@]}"; do check "$name" "$name"; done
}
