#!/usr/bin/env bash
# Measures what security costs on one node, in paired rounds. The secured Katomic has TLS, SCRAM and 10,000 ACLs.
#
# usage: scripts/security_bench.sh [--rounds N] [--seconds N] [STAGE...]
#
#   --rounds    paired rounds of each stage (default 5)
#   --seconds   measured time of each run (default 5)
#   commit      serial transactions: secured against open
#   produce, consume   1 KiB records: secured against Apache Kafka with TLS only
#   strangers   a producer's p99 beside 5,000 connections that never log in, against none; and their memory
#
# KATOMIC_BIN=path does not build. Each result is the median ratio of the rounds, with its range.
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
case ${1:-} in -h | --help) sed -n '2,/^set /s/^# \{0,1\}//p' "$0"; exit 0 ;; esac
need openssl "apt-get install openssl"
need python3 "apt-get install python3"
need_java
binary=$(KATOMIC_PROFILE=release katomic_bin)
ulimit -n 16384 || die "this needs 16,384 open files"
exec python3 "$ROOT/scripts/bench/security.py" --binary "$binary" --kafka "$(kafka_peer)" --port "$(free_port 8)" "$@"
