# Paths and functions that install, up, down, status and tool share.
# shellcheck shell=bash

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# KAFKA_VERSION       which Apache Kafka release to use
# KAFKA_PEER_CACHE    where the jars go, one folder for each release
# KAFKA_PEER_DATA     where a running cluster keeps its logs, configuration and pid files
KAFKA_VERSION=${KAFKA_VERSION:-4.4.0}
KAFKA_PEER_CACHE=${KAFKA_PEER_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kafka-peer}
KAFKA_PEER_DATA=${KAFKA_PEER_DATA:-$KAFKA_PEER_CACHE/data}
LIBS=$KAFKA_PEER_CACHE/$KAFKA_VERSION

# shellcheck disable=SC2034 # up and tool use it.
JAVA=${JAVA_HOME:+$JAVA_HOME/bin/}java

die() { echo "$(basename "$0"): $*" >&2; exit 1; }

need_libs() {
  [ -e "$LIBS/.complete" ] || "$HERE/install" >&2 || die "the jars of Kafka $KAFKA_VERSION could not be resolved"
}

# Prints the pid of the node in directory $1, or fails if the node is not running. It checks the command line too,
# because another process may have reused the pid.
node_pid() {
  local pid
  pid=$(cat "$1/pid" 2>/dev/null) || return 1
  tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" | grep -qxF "$1/server.properties" || return 1
  echo "$pid"
}
