#!/usr/bin/env bash
# Measures the schema registry and the HTTP proxy on three nodes, in paired rounds. It takes about 2 minutes.
#
# usage: scripts/http_bench.sh [--rounds N] [--seconds S] [--schemas N] [--requests N] [STAGE...]
#
#   --rounds     rounds of each row (default 5)
#   --seconds    measured time of each run (default 1)
#   --schemas    Avro schemas of 2 KiB in the registry (default 10000)
#   --requests   requests that fill the topic for fetches (default 500)
#   load         a follower's start and memory with the registry, against the same without it
#   registry     reads and registrations, at the leader and through a follower
#   proxy        100 records of 1 KiB a request in the binary format, against librdkafka with the same requests
#
# KATOMIC_BIN=path does not build. Each result is the median of the rounds, with its range. The HTTP client sends
# prepared requests and does not decode records, so the rates are those that the nodes allow.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
case ${1:-} in -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "$0"; exit 0 ;; esac
need gcc "apt-get install gcc"
need python3 "apt-get install python3"
gcc -E - <<<'#include <librdkafka/rdkafka.h>' >/dev/null 2>&1 ||
  die "librdkafka's header is missing; install it with: apt-get install librdkafka-dev"
binary=$(KATOMIC_PROFILE=release katomic_bin)
dir=$(mktemp -d "${TMPDIR:-/tmp}/katomic-http-bench.XXXXXX")
trap 'rm -rf "$dir"' EXIT
gcc -O2 -Wall -Werror -pthread "$ROOT/scripts/http_bench/client.c" -o "$dir/client" -lrdkafka
PYTHONPATH=$ROOT/scripts/lib python3 -B "$ROOT/scripts/http_bench/main.py" \
  --binary "$binary" --dir "$dir" --port "$(free_port 15)" "$@"
