#!/usr/bin/env bash
# Runs the image in a real Docker engine: a node by the command line of a compose file for Redpanda, and the three of compose.yaml
# and of compose.secure.yaml. Needs root, kcat, openssl, curl, docker.io and docker-compose, but no registry of images: the image
# is laid out on this machine.
#
#   docker/test.sh [--keep]      KATOMIC_STATIC=path does not build, DOCKER_HOST=… uses an engine that runs
#
# The last line is `N passed, N failed`.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
cd "$ROOT"

keep=
case ${1:-} in
  '') ;;
  --keep) keep=yes ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
need docker "apt-get install docker.io"
need docker-compose "apt-get install docker-compose"
need kcat "apt-get install kcat"
need openssl "apt-get install openssl"
need curl "apt-get install curl"
need python3 "apt-get install python3"

dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-docker.XXXXXX")
run=katomic-test-$$ engine= passed=0 failed=0
port=$(free_port 13)

compose() { docker-compose -p "$run" --project-directory docker -f "$dir/compose.yaml" "$@"; }

finish() {
  local code=$?
  trap '' INT TERM
  {
    [ ! -e "$dir/compose.yaml" ] || compose down -v
    docker rm -fv "$run"
    docker network rm "$run"
    docker volume rm "$run"
    docker image rm -f "$run" "$run-files"
  } >"$dir/finish.log" 2>&1 || true
  [ -z "$engine" ] || end_process "$engine" "$dir" || code=1
  if [ -n "$keep" ] || [ "$code" != 0 ]; then echo "kept: $dir" >&2; else rm -rf "$dir"; fi
  exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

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

# An engine of our own, which leaves the firewall of this machine alone.
if [ -z "${DOCKER_HOST:-}" ]; then
  need dockerd "apt-get install docker.io"
  export DOCKER_HOST=unix://$dir/docker.sock
  dockerd --data-root "$dir/data" --exec-root "$dir/exec" --pidfile "$dir/docker.pid" --host "$DOCKER_HOST" \
    --bridge none --iptables=false --ip6tables=false >"$dir/dockerd.log" 2>&1 &
  engine=$!
fi
until_true 30 docker info || die "no Docker engine answers at $DOCKER_HOST: $(tail -n 3 "$dir/dockerd.log" 2>&1)"

# The Dockerfile without its first stage, whose base is in a registry: that stage runs the same script.
docker/image.sh "$dir/files/image"
tar -C "$dir/files" -c . | docker import - "$run-files" >/dev/null
built=
for client in $(hash -r; type -aP docker); do
  [ -n "$built" ] ||
    ! DOCKER_BUILDKIT=1 "$client" build -q -f docker/Dockerfile --build-arg FILES="$run-files" -t "$run" . >/dev/null 2>>"$dir/build.log" ||
    built=yes
done
[ -n "$built" ] ||
  die "docker build failed; it needs BuildKit, which the client of docker.io has, and others with docker-buildx: $(tail -n 3 "$dir/build.log")"

# inside NETWORK PROGRAM ARGUMENT...: runs one of this machine's programs in a container of that network.
inside() {
  docker run --rm --network "$1" -v /usr:/usr:ro -v /usr/lib:/lib:ro -v /usr/lib64:/lib64:ro --entrypoint "/usr/bin/$2" "$run" "${@:3}"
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

# ---- a compose file for Redpanda -------------------------------------------------------------------------------------

docker network create "$run" >/dev/null
is_healthy() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$@" | sort -u)" = healthy ]; }
start_alone() {
  docker run -d --name "$run" --network "$run" --network-alias redpanda -p "127.0.0.1:$port:19092" \
    -v "$run:/var/lib/redpanda/data" "$run" \
    redpanda start "--smp 1" "--memory 1G" --overprovisioned "--mode dev-container" --default-log-level=info \
    "--kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092" \
    "--advertise-kafka-addr internal://redpanda:9092,external://localhost:$port" \
    "--schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081" &&
    { until_true 60 is_healthy "$run" || { docker logs "$run"; return 1; }; }
}
stops_cleanly() {
  docker stop -t 20 "$run" && [ "$(docker inspect -f '{{.State.ExitCode}}' "$run")" = 0 ]
}
try "it starts by the command line of such a file, and its own check calls it healthy" start_alone
try "a client outside writes by the published port" write "localhost:$port" one two
try "a client in the network reads by the other listener" reads "one two" "$run" redpanda:9092
try "a stop ends it with 0" stops_cleanly
try "the check fails where no node serves" eval '! docker run --rm --network none "$run" health'
docker rm "$run" >/dev/null
try "a new container takes over the volume" start_alone
try "... and the records in it" reads "one two" "$run" redpanda:9092
docker rm -f "$run" >/dev/null

# ---- compose.yaml ----------------------------------------------------------------------------------------------------

# use_file FILE: the same file with this image, on ports that are free, and with this run's certificates.
use_file() {
  local n
  sed -e "s/^  image: katomic\$/  image: $run/" -e '/^name: /d' -e "s|\./certificates/|$dir/certificates/|" "$1" >"$dir/compose.yaml"
  for n in 1 2 3; do
    sed -i -e "s/\(127\.0\.0\.1\|localhost\):${n}9092/\1:$((port + n))/" -e "s/127\.0\.0\.1:${n}9644/127.0.0.1:$((port + 3 + n))/" \
      -e "s/:${n}8081:/:$((port + 6 + n)):/" -e "s/:${n}8082:/:$((port + 9 + n)):/" \
      "$dir/compose.yaml"
  done
}
use_file docker/compose.yaml
outside=localhost:$((port + 1)),localhost:$((port + 2)),localhost:$((port + 3))
start_three() {
  compose up -d --no-build katomic-1 katomic-2 katomic-3 &&
    { until_true 60 is_healthy $(compose ps -q) || { compose logs; return 1; }; }
}
names_all() {
  kcat -b "localhost:$((port + 2))" -X broker.address.family=v4 -L | tee "$dir/brokers"
  [ "$(grep -c " at localhost:" "$dir/brokers")" = 3 ]
}
goes_on_without_leader() {
  local leader
  leader=$(sed -n 's/^ *broker \([0-9]\) .*(controller).*/\1/p' "$dir/brokers")
  compose kill "katomic-$leader" && write "$outside" three && reads "one three two" "${run}_default" "katomic-$((leader % 3 + 1)):9092"
}
try "three nodes find each other" start_three
try "clients outside are told of all three, at published ports" names_all
try "they write" write "$outside" one two
try "clients in the network read" reads "one two" "${run}_default" katomic-3:9092
try "the schema registry answers" curl -fsS "http://127.0.0.1:$((port + 7))/subjects"
try "the HTTP proxy answers" curl -fsS "http://127.0.0.1:$((port + 10))/topics"
try "it goes on without its leader" goes_on_without_leader
compose down -v >/dev/null 2>&1

# ---- compose.secure.yaml ---------------------------------------------------------------------------------------------

use_file docker/compose.secure.yaml
KATOMIC_PASSWORD=$(openssl rand -hex 16)
export KATOMIC_PASSWORD
ca=$dir/certificates/ca.pem
as_admin() { "$dir/files/image/usr/bin/katomic" "$@" --bootstrap "$outside" --tls-ca "$ca" --user admin; }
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
admin_status() { curl -sS -o /dev/null -w '%{http_code}' --cacert "$ca" "$@" "https://127.0.0.1:$((port + 4))/v1/cluster/status"; }
admin_needs_password() { [ "$(admin_status)" = 401 ] && [ "$(admin_status -u "admin:$KATOMIC_PASSWORD")" = 200 ]; }
needs_password() { ! curl -fs --cacert "$ca" "$1" && curl -fsS --cacert "$ca" -u app:app-password "$1"; }
try "the script makes certificates" docker/certificates.sh "$dir/certificates"
try "three secured nodes find each other, and their check calls them healthy" start_three
try "the superuser creates a user and its ACLs" grants
try "that user writes and reads its topic" app_works
try "... and is denied another" app_is_denied
try "a client without a login is refused" needs_login
try "... by an orderly close of TLS" grep Disconnected "$dir/refused"
try "the admin port needs the password" admin_needs_password
try "so does the schema registry" needs_password "https://127.0.0.1:$((port + 7))/subjects"
try "... and the HTTP proxy" needs_password "https://127.0.0.1:$((port + 10))/topics"

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
