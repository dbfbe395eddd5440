#!/usr/bin/env bash
# Tests the link with Apache Kafka as its source. README.md describes the cases.
# usage: compat-tests/link/run.sh CASE... [--gib SIZE] [--rounds N] [--keep]
#
#   move       a fan-out worker and a Kafka Streams application move from three nodes, while leaders are killed
#   running    Java, librdkafka and franz-go keep running through a move of their addresses, and a topic restore
#   gaps       every client reads a mirror with gaps, and goes on after the promotion
#   orders     the same clients read a transaction in commit order after an aborted one in send order
#   scale      1,000 partitions and 1,000 groups
#   speed      copies SIZE GiB (default 1) in N paired rounds (default 5), against a plain consumer and producer
#   --keep     keeps the logs and data of cases that pass, too
#
# KATOMIC_BIN names a binary to use instead of building one. The last line is `N passed, N failed`.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/../apps/install.sh"
here=$COMPAT/link readers=$COMPAT_CACHE/link-readers
case ${1:--} in -*) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;; esac

build_rust() { # folder, arguments of cargo
  need cargo "the Rust toolchain (README.md)"
  (cd "$COMPAT/$1" && CARGO_TARGET_DIR=$COMPAT_CACHE/rust-outbox cargo build -q --locked --release "${@:2}") ||
    die "$1 does not build"
}

resolve_java() { # version of the client
  [ "$readers/java-$1" -nt "$COMPAT/java/kafka-clients/pom.xml" ] ||
    mvn -q -B -f "$COMPAT/java/kafka-clients/pom.xml" -P "$1" -Dbuild.dir="$readers/maven" \
      dependency:build-classpath -DincludeScope=runtime -Dmdep.outputFile="$readers/java-$1"
}

build_running() {
  need go "your Go toolchain, 1.26 or later"
  mkdir -p "$readers"
  go -C "$COMPAT/go/franz-go" build -mod=readonly -o "$readers/franz-go-running" running/main.go
  resolve_java 4.4
  javac -cp "$(cat "$readers/java-4.4")" -d "$readers" "$here/readers/Running.java"
  python_venv >/dev/null
}

# Each reader is built with the versions of its client's own suite.
build_readers() {
  echo "link: building the readers"
  need go "your Go toolchain, 1.26 or later"
  mkdir -p "$readers"
  local client version
  for client in franz-go kafka-go sarama sarama-1.43; do
    go -C "$COMPAT/go/$client" build -mod=readonly -o "$readers/$client" "../${client%-1.43}/reader/main.go"
  done
  for version in 4.4 3.7 2.8; do resolve_java $version; done
  javac -cp "$(cat "$readers/java-2.8")" -d "$readers" "$here/readers/Reader.java"
  build_rust rust/rdkafka --example reader
  python_venv >/dev/null
  kafkajs_folder >/dev/null
  need_kcat
}

need_java
install_python
if [[ " $* " == *" move "* ]]; then
  build_java streams
  build_rust outbox/rust
fi
[[ " $* " != *" gaps "* && " $* " != *" orders "* ]] || build_readers
[[ " $* " != *" running "* ]] || build_running
[[ " $* " != *" speed "* ]] || KATOMIC_PROFILE=release
binary=$(katomic_bin) kafka=$(kafka_peer)
PYTHONPATH=$ROOT/scripts/lib:$APPS/driver exec "$CACHE/venv/bin/python" -B "$here/cases.py" \
  --binary "$binary" --kafka "$kafka" --cache "$CACHE" "$@"
