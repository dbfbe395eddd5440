#!/usr/bin/env bash
# Tests the images in the engine of engine.sh: the README's example in both, a node by the command line of a compose file for
# Redpanda, the three nodes of compose.yaml and of compose.secure.yaml, and all of compose.relay.yaml.
# usage: docker/test.sh      KATOMIC_STATIC=path does not compile
#
# The last line is `N passed, N failed`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
[ $# = 0 ] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
need kcat "apt-get install kcat"
need openssl "apt-get install openssl"
need curl "apt-get install curl"
need pg_createcluster "apt-get install postgresql"
python=$(python_venv)
[ -n "${TEST_ENGINE:-}" ] || exec "$ROOT/docker/engine.sh" "$ROOT/docker/test.sh"
cd "$ROOT"

dir=$TEST_ENGINE run=katomic-test passed=0 failed=0

compose() { docker-compose -p "$run" --project-directory docker -f "$dir/compose.yaml" "$@"; }

# until_true SECONDS COMMAND...
until_true() {
  local until=$((SECONDS + $1))
  until "${@:2}" >/dev/null 2>&1; do
    [ $SECONDS -lt $until ] || return 1
    sleep 0.2
  done
}

# try NAME COMMAND...: one check; what it says is shown if it fails.
try() {
  if "${@:2}" >"$dir/said" 2>&1; then
    echo "ok   $1"
    passed=$((passed + 1))
  else
    echo "FAIL $1"
    sed 's/^/     /' "$dir/said"
    failed=$((failed + 1))
  fi
}

# inside NETWORK PROGRAM ARGUMENT...: runs one of this machine's programs in a container of that network.
inside() {
  docker run --rm --network "$1" -v /usr:/usr:ro -v /usr/lib:/lib:ro -v /usr/lib64:/lib64:ro --entrypoint "/usr/bin/$2" katomic "${@:3}"
}
write() { # addresses, records...
  printf '%s\n' "${@:2}" | kcat -b "$1" -X broker.address.family=v4 -X message.timeout.ms=20000 -P -t records
}
reads() { # expected, network, address
  local read
  read=$(inside "$2" kcat -b "$3" -C -t records -o beginning -e -q | sort | tr '\n' ' ')
  echo "read: $read"
  [ "$read" = "$1 " ]
}

# ---- both images -----------------------------------------------------------------------------------------------------

cp -r compat-tests/rust/wire/backup/sample "$dir/backup"
chown -R 101:101 "$dir/backup"
for image in katomic katomic:redpanda; do
  try "$image runs the README's example" "$python" -B scripts/release/example.py \
    docker run --name example -p 127.0.0.1:9092:9092 -p 127.0.0.1:9644:9644 "$image"
  docker rm -fv example >/dev/null
  try "... and verifies a backup" \
    docker run --rm -v "$dir/backup:/backup" --entrypoint /usr/bin/katomic "$image" backup verify --from /backup
done

# ---- a compose file for Redpanda -------------------------------------------------------------------------------------

docker network create "$run" >/dev/null
is_healthy() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$@" | sort -u)" = healthy ]; }
start_alone() {
  docker run -d --name "$run" --network "$run" --network-alias redpanda -p "127.0.0.1:19092:19092" \
    -v "$run:/var/lib/redpanda/data" katomic \
    redpanda start "--smp 1" "--memory 1G" --overprovisioned "--mode dev-container" --default-log-level=info \
    "--kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092" \
    "--advertise-kafka-addr internal://redpanda:9092,external://localhost:19092" \
    "--schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081" &&
    { until_true 60 is_healthy "$run" || { docker logs "$run"; return 1; }; }
}
stops_cleanly() {
  docker stop -t 20 "$run" && [ "$(docker inspect -f '{{.State.ExitCode}}' "$run")" = 0 ]
}
try "it starts by the command line of such a file, and its own check calls it healthy" start_alone
try "a client outside writes by the published port" write "localhost:19092" one two
try "a client in the network reads by the other listener" reads "one two" "$run" redpanda:9092
try "a stop ends it with 0" stops_cleanly
try "the check fails where no node serves" eval '! docker run --rm --network none katomic health'
docker rm "$run" >/dev/null
try "a new container takes over the volume" start_alone
try "... and the records in it" reads "one two" "$run" redpanda:9092
docker rm -f "$run" >/dev/null

# ---- compose.yaml ----------------------------------------------------------------------------------------------------

# use_file FILE: the same file with this run's certificates, and without the key `name`, which Compose 1 does not know.
use_file() { sed -e '/^name: /d' -e "s|\./certificates/|$dir/certificates/|" "$1" >"$dir/compose.yaml"; }
use_file docker/compose.yaml
outside=localhost:19092,localhost:29092,localhost:39092
one_service_builds() { [ "$(compose config | grep -c '^    build:')" = 1 ]; }
# As at a user's first start, the image does not exist yet.
start_three() {
  local nodes
  docker image rm katomic && compose up -d --build katomic-1 katomic-2 katomic-3 && mapfile -t nodes < <(compose ps -q) &&
    { until_true 60 is_healthy "${nodes[@]}" || { compose logs; return 1; }; }
}
names_all() {
  kcat -b "localhost:29092" -X broker.address.family=v4 -L | tee "$dir/brokers"
  [ "$(grep -c " at localhost:" "$dir/brokers")" = 3 ]
}
goes_on_without_leader() {
  local leader
  leader=$(sed -n 's/^ *broker \([0-9]\) .*(controller).*/\1/p' "$dir/brokers")
  compose kill "katomic-$leader" && write "$outside" three && reads "one three two" "${run}_default" "katomic-$((leader % 3 + 1)):9092"
}
try "one service builds the image" one_service_builds
try "three nodes find each other" start_three
try "clients outside are told of all three, at published ports" names_all
try "they write" write "$outside" one two
try "clients in the network read" reads "one two" "${run}_default" katomic-3:9092
try "the schema registry answers" curl -fsS "http://127.0.0.1:18081/subjects"
try "the HTTP proxy answers" curl -fsS "http://127.0.0.1:18082/topics"
try "it goes on without its leader" goes_on_without_leader
compose down -v >/dev/null 2>&1

# ---- compose.relay.yaml ----------------------------------------------------------------------------------------------

use_file docker/compose.relay.yaml
start_all() { docker image rm katomic && { compose up -d --build || { compose logs; return 1; }; }; }
has_records() { [ "$(eval "$2" | grep -c '{}')" = "$1" ]; }
# Runs the two commands of the file's first lines.
inserts_and_reads() { # the number of records
  local commands
  commands=$(sed -n '/^# Insert a row/,/^# Kafka/{s/^#   //;s/^docker compose -f [^ ]* exec/compose exec -T/;/^#/!p}' "$dir/compose.yaml")
  eval "$(head -n -1 <<<"$commands")" || return 1
  until_true 60 has_records "$1" "$(tail -n 1 <<<"$commands")" || { compose logs; return 1; }
}
start_again() { compose down && compose up -d; }
try "a stand-in for PostgreSQL's image is built" compat-tests/deploy/postgres-image.sh "$(grep -o 'postgres:[0-9]\+' "$dir/compose.yaml")"
try "one command starts PostgreSQL, a node and the relay" start_all
try "a row becomes a record" inserts_and_reads 1
try "new containers take over the volumes" start_again
try "... and the next row becomes the second record" inserts_and_reads 2
compose down -v >/dev/null 2>&1

# ---- compose.secure.yaml ---------------------------------------------------------------------------------------------

use_file docker/compose.secure.yaml
KATOMIC_PASSWORD=$(openssl rand -hex 16)
export KATOMIC_PASSWORD
ca=$dir/certificates/ca.pem
as_admin() { "$KATOMIC_STATIC" "$@" --bootstrap "$outside" --tls-ca "$ca" --user admin; }
kcat_tls() { timeout 30 kcat -b "$outside" -X broker.address.family=v4 -X "ssl.ca.location=$ca" "$@"; }
as_app() {
  kcat_tls -X security.protocol=SASL_SSL -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=app -X sasl.password=app-password "$@"
}
grants() {
  as_admin user create app <<<app-password && as_admin topic create records && as_admin topic create other &&
    as_admin acl create --allow-principal app --operation read,write --topic records
}
app_works() { as_app -P -t records <<<one && [ "$(as_app -C -t records -o beginning -e -q)" = one ]; }
app_is_denied() { ! as_app -P -t other <<<one 2>"$dir/denied" && grep 'Topic authorization failed' "$dir/denied"; }
needs_login() { as_app -L && ! kcat_tls -X security.protocol=SSL -L -m 3 2>"$dir/refused"; }
admin_status() { curl -sS -o /dev/null -w '%{http_code}' --cacert "$ca" "$@" "https://127.0.0.1:19644/v1/cluster/status"; }
admin_needs_password() { [ "$(admin_status)" = 401 ] && [ "$(admin_status -u "admin:$KATOMIC_PASSWORD")" = 200 ]; }
needs_password() { ! curl -fs --cacert "$ca" "$1" && curl -fsS --cacert "$ca" -u app:app-password "$1"; }
try "the script makes certificates" docker/certificates.sh "$dir/certificates"
try "one secured service builds the image" one_service_builds
try "three secured nodes find each other, and their check calls them healthy" start_three
try "the superuser creates a user and its ACLs" grants
try "that user writes and reads its topic" app_works
try "... and is denied another" app_is_denied
try "a client without a login is refused" needs_login
try "... by an orderly close of TLS" grep Disconnected "$dir/refused"
try "the admin port needs the password" admin_needs_password
try "so does the schema registry" needs_password "https://127.0.0.1:18081/subjects"
try "... and the HTTP proxy" needs_password "https://127.0.0.1:18082/topics"

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
