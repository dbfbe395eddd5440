#!/usr/bin/env bash
# Starts a Docker engine for tests, builds the images katomic and katomic:redpanda in it, and runs a command beside it.
# usage: docker/engine.sh COMMAND...      KATOMIC_STATIC=path does not compile
#
# It needs root. The engine and the command share new network, mount and PID namespaces. So all ports are free, no other
# engine or registry is in reach, this machine's firewall stays as it is, and no container outlives the command.
# debootstrap makes stand-ins for the Dockerfile's two base images, and the binary is compiled on this machine.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
[[ ${1:--} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
dockerfile=$ROOT/docker/Dockerfile
packages=$(sed -n 's/.* --no-install-recommends \([^&]*\) &&.*/\1/p' "$dockerfile" | tr ' ' ,)
base=$COMPAT_CACHE/bookworm-$packages.tar

# The build has no network, so the base already has the packages that the Dockerfile installs, and no sources for apt.
make_base() {
  echo "== Debian's base system"
  unshare --mount debootstrap --variant=minbase --include="$packages" bookworm "$TEST_ENGINE/base"
  rm "$TEST_ENGINE"/base/{etc/apt/sources.list,var/cache/apt/archives/*.deb}
  mkdir -p "$COMPAT_CACHE"
  tar -C "$TEST_ENGINE/base" -cf "$base.$$" .
  mv "$base.$$" "$base"
}

start_engine() {
  ip link set lo up
  # These hide the sockets and the configuration of this machine's own Docker and containerd.
  mount -t tmpfs tmpfs /run
  [ ! -d /etc/docker ] || mount -t tmpfs tmpfs /etc/docker
  unset "${!DOCKER_@}" "${!COMPOSE_@}" "${!TESTCONTAINERS_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  export DOCKER_HOST=unix://$TEST_ENGINE/docker.sock DOCKER_CONFIG=$TEST_ENGINE/client DOCKER_BUILDKIT=1
  # The client of the engine's package can use BuildKit. Another one on the PATH may lack the plugin for it.
  mkdir /run/bin
  ln -s "$(command -pv docker || command -v docker)" /run/bin/docker
  PATH=/run/bin:$PATH
  dockerd --host "$DOCKER_HOST" --data-root "$TEST_ENGINE/data" --cgroup-parent "${TEST_ENGINE##*/}" --dns 127.0.0.1 \
    >"$TEST_ENGINE/dockerd.log" 2>&1 &
  until docker info >/dev/null 2>&1; do
    if process_gone $! || [ $SECONDS -gt 120 ]; then
      die "the engine has not started: $(tail -n 5 "$TEST_ENGINE/dockerd.log")"
    fi
    sleep 0.2
  done
  echo "== $(dockerd --version); $(docker-compose --version)"
}

base_of() { sed -n "s/^FROM \(.*\) AS $1\$/\1/p" "$dockerfile"; }

build_images() {
  docker import "$base" "$(base_of redpanda)"
  install -D "$KATOMIC_STATIC" "$TEST_ENGINE/compiler/compiled"
  printf '%s\n' "FROM $(base_of redpanda)" "COPY compiled /" "ENV KATOMIC_STATIC=/compiled" >"$TEST_ENGINE/compiler/Dockerfile"
  docker build -q -t "$(base_of build)" "$TEST_ENGINE/compiler"
  docker build -q -f "$dockerfile" -t katomic "$ROOT"
  docker build -q -f "$dockerfile" --target redpanda -t katomic:redpanda "$ROOT"
}

finish() {
  trap '' INT TERM
  # The end of the namespaces' first process ends all others. unshare returns after that.
  [ -z "$namespaces" ] || pkill -KILL --parent "$namespaces" || true
  wait
  find /sys/fs/cgroup -type d -path "*/${TEST_ENGINE##*/}*" -delete || true
  rm -rf --one-file-system "$TEST_ENGINE"
}

if [ $$ = 1 ] && [ -n "${TEST_ENGINE:-}" ]; then
  start_engine
  build_images >/dev/null
  docker images --format '== {{.Repository}}:{{.Tag}} {{.Size}}' katomic
  "$@"
  ! grep -m 1 '/images/create returned error' "$TEST_ENGINE/dockerd.log" || die "the command tried to pull an image"
else
  [ "$(id -u)" = 0 ] || die "a Docker engine needs root"
  need dockerd "apt-get install docker.io"
  need docker-compose "apt-get install docker-compose"
  need debootstrap "apt-get install debootstrap"
  need ip "apt-get install iproute2"
  need pkill "apt-get install procps"
  KATOMIC_STATIC=${KATOMIC_STATIC:-$("$ROOT/docker/static.sh")}
  [ -x "$KATOMIC_STATIC" ] || die "KATOMIC_STATIC=$KATOMIC_STATIC is not a program"
  KATOMIC_STATIC=$(realpath "$KATOMIC_STATIC")
  TEST_ENGINE=$(mktemp -d "${TMPDIR:-/tmp}/katomic-engine.XXXXXX") namespaces=
  export KATOMIC_STATIC TEST_ENGINE
  trap finish EXIT
  trap 'exit 130' INT TERM
  [ -e "$base" ] || make_base
  # In the background, so that a signal ends the wait.
  unshare --net --mount --pid --kill-child --mount-proc "$0" "$@" <&0 &
  namespaces=$!
  wait "$namespaces"
fi
