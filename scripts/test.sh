#!/usr/bin/env bash
# Everything that must be green: the gate, the wire tests, every client's compat cases, the short proofs by crashes and faults.
# usage: scripts/test.sh [--full]    builds what it needs, starts and stops what it needs, on loopback only
#
#   --full    the long forms behind them: faults, kills and the fan-out worker for hours, the mutants, 5,000 seeds, lost leaders,
#             an upgrade from 11dadd3 (UPGRADE_FROM names another commit), others' test suites, every application of compat-tests/apps.
#             Broken off, or after a failure, it goes on where it was, as long as the commit is the same.
set -euo pipefail
cd "$(dirname "$0")/.."

full=
case ${1:-} in
  '') ;;
  --full) full=yes ;;
  *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac

need() { # command, how to get it
  command -v "$1" >/dev/null || { echo "missing: $1. Install it with: $2" >&2; exit 1; }
}
need cargo "your Rust toolchain (rustup), 1.95 or later"
need cc "apt-get install gcc"
need make "apt-get install make"
need curl "apt-get install curl"
need jq "apt-get install jq"
need java "apt-get install openjdk-17-jdk-headless"
need mvn "apt-get install maven"
need go "your Go toolchain, 1.26 or later"
need python3 "apt-get install python3 python3-venv"
need node "your Node.js, 20 or later"
need npm "it comes with Node.js"
need openssl "apt-get install openssl"
need cargo-deny "cargo install --locked cargo-deny"
need shellcheck "apt-get install shellcheck"
need valgrind "apt-get install valgrind"
[ -z "$full" ] || need strace "apt-get install strace"
[ -z "$full" ] || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ||
  { echo "missing: PostgreSQL. Install it with: apt-get install postgresql" >&2; exit 1; }
python3 -c 'import ensurepip, venv' 2>/dev/null || { echo "missing: Python's venv. Install it with: apt-get install python3-venv" >&2; exit 1; }

# What a run with --full has done of this very commit: a changed tree begins anew.
passed=
[ -z "$full" ] || passed=${CARGO_TARGET_DIR:-$PWD/target}/test/$(git rev-parse HEAD)-$(git diff HEAD | cksum | cut -d ' ' -f 1)
report=() number=0
stages=$(if [ -n "$full" ]; then cat scripts/test.sh; else sed '/ || end$/q' scripts/test.sh; fi | grep -cE '^stage "')
stage() { # name, command...
  local name=$1 from=$SECONDS; shift
  number=$((number + 1))
  if [ -n "$full" ] && [ -e "$passed/$name" ]; then
    printf '\n=== %s: passed before\n' "$name"
    return
  fi
  printf '\n=== %s (%s of %s, %s s so far)\n' "$name" "$number" "$stages" "$SECONDS"
  "$@"
  report+=("$(printf '%-28s %5ss' "$name" $((SECONDS - from)))")
  [ -z "$full" ] || { mkdir -p "$passed" && touch "$passed/$name"; }
}
end() {
  printf '\n=== stages\n'
  printf '%s\n' "${report[@]}"
  exit 0
}

stage "linters (lint.sh)"    scripts/lint.sh
stage "gate (check.sh)"      scripts/check.sh --no-tests
# The test command of the README.
stage "unit and wire tests"  cargo test --locked --lib --test wire
stage "simulation, 200 seeds" scripts/sim.sh
stage "release build"        cargo build --locked --release
export KATOMIC_BIN=$PWD/target/release/katomic
[ -z "${CARGO_TARGET_DIR:-}" ] || KATOMIC_BIN=$CARGO_TARGET_DIR/release/katomic
stage "instruction counts"   scripts/instructions.sh
stage "crash proof, 60 s"    scripts/crash.sh --seconds 60 --seed "${CRASH_SEED:-1}"
stage "real faults, 90 s"    scripts/faults.sh --seconds 90 --seed "${CRASH_SEED:-1}" --patience 120
stage "backup and restore, S3" scripts/backup.sh quick
# The first time it builds librdkafka.
stage "fan-out worker, 30 s" timeout -k 60 600 compat-tests/outbox/run.sh --seconds 30 --seed "${CRASH_SEED:-1}"
stage "compat cases"         compat-tests/run.sh all
stage "compat, three nodes"  compat-tests/run.sh all --nodes 3 --failover
stage "security, the manual" compat-tests/security/operations/run.sh manual
stage "security, ACL matrix" compat-tests/security/matrix/run.sh
stage "security, clients"    compat-tests/security/clients/run.sh
stage "Redpanda's set-ups"   docker/setups/run.sh
stage "Flink, planned restarts" compat-tests/apps/run.sh flink --nodes 1 --signal term --restarts 2
stage "Flink, kills before commits" compat-tests/apps/run.sh flink-commit --signal kill --restarts 2
stage "Kafka Streams, restarts" compat-tests/apps/run.sh streams --restarts 2
[ -n "$full" ] || end

stage "simulation, 5,000 seeds"  scripts/sim.sh 5000
stage "simulation, mutants"      scripts/sim.sh --mutants
stage "seeded faults, real time" scripts/sim.sh --real
stage "damaged input, 100 times" env FUZZ_TIMES=100 cargo test --locked --lib hostile
stage "real faults, seed 1"      scripts/faults.sh --seconds 720 --seed 1 --pace 60 --patience 150
stage "real faults, seed 2"      scripts/faults.sh --seconds 720 --seed 2 --pace 60 --patience 150
stage "real faults, seed 3"      scripts/faults.sh --seconds 720 --seed 3 --pace 60 --patience 150
stage "real faults, seed 4"      scripts/faults.sh --seconds 720 --seed 4 --pace 60 --patience 150
stage "real faults, seed 5"      scripts/faults.sh --seconds 720 --seed 5 --pace 60 --patience 150
stage "real faults, five nodes"  scripts/faults.sh --nodes 5 --seconds 300 --seed 7 --pace 60 --patience 150
stage "real faults, replicated staging" scripts/faults.sh --seconds 300 --seed 6 --pace 60 --patience 150 -- --set katomic.txn.staging=replicated
stage "real faults, memory staging" scripts/faults.sh --seconds 300 --seed 8 --pace 60 --patience 150 -- --set katomic.txn.staging=memory
stage "lasting faults"           scripts/faults.sh --lasting --seconds 0 --seed 1 --pace 60 --patience 150
stage "lasting faults, five nodes" scripts/faults.sh --lasting --nodes 5 --seconds 0 --seed 2 --pace 60 --patience 150
stage "crash proof, 10 min"      scripts/crash.sh --seconds 600 --seed 7
stage "fan-out worker, 30 min"   compat-tests/outbox/run.sh --seconds 1800 --seed 7 --patience 300
stage "Flink, 10 restarts"       compat-tests/apps/run.sh flink flink-commit --restarts 10
stage "Kafka Streams, 10 restarts" compat-tests/apps/run.sh streams --restarts 10
stage "Debezium, 10 restarts"    compat-tests/apps/run.sh debezium --restarts 10
stage "Spring, 10 restarts"      compat-tests/apps/run.sh spring --restarts 10
stage "Quix Streams, 10 restarts" compat-tests/apps/run.sh quix --restarts 10
stage "fan-out worker, 10 restarts" compat-tests/apps/run.sh fanout --restarts 10
stage "applications on Kafka" compat-tests/apps/run.sh all --target kafka --restarts 2
stage "ACL matrix, three nodes"  compat-tests/security/matrix/run.sh --nodes 3
stage "ACL matrix on Kafka"      compat-tests/security/matrix/run.sh --target kafka
stage "secured clients, all cases" compat-tests/security/clients/run.sh --full
stage "switching security on"    compat-tests/security/operations/run.sh rollout
stage "all disks lost"           scripts/backup.sh disaster
stage "full disk"                scripts/full_disk.sh
stage "a transaction of 4 GiB"   scripts/large_transaction.sh
stage "little memory"            scripts/low_memory.sh
stage "mutants"                  scripts/mutants.sh
stage "dashboards and alerts"    grafana/test.sh
stage "an operator's day"        scripts/operators_day.sh
stage "containers"               docker/test.sh
stage "10,000 partitions"        scripts/partitions.sh
stage "10,000 partitions, three nodes" scripts/partitions.sh --nodes 3
stage "10,000 tiered partitions" cargo test --locked --lib archive::idle -- --ignored
stage "lost leaders"             scripts/failover.sh
stage "two hours of transactions" scripts/soak.sh --seconds 7200 --kill-every 300
stage "upgrade"                  scripts/upgrade.sh --from "${UPGRADE_FROM:-11dadd3}"
stage "MirrorMaker 2"            compat-tests/mirror/run.sh
stage "MirrorMaker 2, killed"    compat-tests/mirror/run.sh --exactly-once
stage "the page for people"      scripts/status_page.sh
stage "others' suites"           compat-tests/run.sh upstream
# Four nodes with 8 GiB each, and their logs.
stage "a node joins"             scripts/join.sh
# Only that every run gives figures. No test depends on how fast the machine is.
stage "tiered storage, 10 GiB"   scripts/backup.sh tiered
stage "commits with a store"     scripts/backup.sh latency
stage "benchmark, quick form"    scripts/bench.sh --quick
stage "benchmark, piping"        scripts/pipe_bench.sh --rounds 11
stage "benchmark, security"      scripts/security_bench.sh --rounds 1
end
