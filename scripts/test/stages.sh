# The stages of scripts/test.sh, in their order: stage NAME BUDGET COMMAND...
# A budget is in seconds, for empty caches and 2 cores. `-` means none.
# shellcheck shell=bash

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
seed=${CRASH_SEED:-1}

# The binaries are copied, because the simulator's builds replace them with ones that do not work.
build_debug() {
  cargo test --locked --lib --test wire --no-run "$@"
  install -D "$target/debug/katomic" "$target/test/katomic"
}
build_fast() {
  cargo build --locked --profile fast "$@"
  install -D "$target/fast/katomic" "$target/test/fast/katomic"
}

# These run a command on a build of this tree, also when --only or a resumed run has left out the build's stage.
on_debug() {
  build_debug --quiet
  KATOMIC_BIN=$target/test/katomic "$@"
}
on_fast() {
  build_fast --quiet
  KATOMIC_BIN=$target/test/fast/katomic "$@"
}
# For benchmarks, instruction counts, memory bounds, installs and one fault run.
on_release() {
  cargo build --locked --release
  KATOMIC_BIN=$target/release/katomic "$@"
}

tier gate
stage linters           180 scripts/lint.sh --no-floor
stage sources            60 scripts/check.sh fmt deny mutants
stage runner             30 python3 -B -m unittest discover -q -s scripts/test
stage clippy            420 scripts/check.sh clippy clippy-simulation
stage build             660 build_debug
# The test command of the README.
stage tests             840 cargo test --locked --lib --test wire
stage clients-short     150 on_debug env KAFKA_CLIENTS=4.4 compat-tests/run.sh java/kafka-clients python/confluent-kafka go/franz-go
# Again, now that the clients' stage has installed the client for its transaction.
stage tutorial           60 env TUTORIAL_NEEDS_PYTHON=1 cargo test --locked --test wire docs::tutorial
stage faults-short      120 on_debug scripts/faults.sh --seconds 30 --seed "$seed" --patience 120

tier extended
stage rustdoc           300 scripts/check.sh doc
stage public-api        180 scripts/public_api.sh
stage floor             180 scripts/lint.sh --floor
stage simulation        900 scripts/sim.sh
stage fast-build        900 build_fast
stage openapi            90 on_fast scripts/openapi.sh
stage crashes           150 on_fast scripts/crash.sh --seconds 60 --seed "$seed"
stage faults            240 on_fast scripts/faults.sh --seconds 90 --seed "$seed" --patience 120 --bulk
stage backup            300 on_fast scripts/backup.sh quick
# The first time it builds librdkafka.
stage outbox            480 on_fast timeout -k 60 600 compat-tests/outbox/run.sh --seconds 30 --seed "$seed" --bulk
stage clients           900 on_fast compat-tests/run.sh all
stage entries           120 on_fast compat-tests/entries/run.sh
stage failover          480 on_fast compat-tests/run.sh all --nodes 3 --failover
stage access            120 on_fast compat-tests/security/access/run.sh
stage security-manual    60 on_fast compat-tests/security/operations/run.sh manual
stage acls              120 on_fast compat-tests/security/matrix/run.sh
stage secured-clients   240 on_fast compat-tests/security/clients/run.sh
stage serializers       300 on_fast compat-tests/serializers/run.sh
stage http-proxy        120 on_fast compat-tests/http-proxy/run.sh
stage setups            180 on_fast docker/setups/run.sh
stage flink             180 on_fast compat-tests/apps/run.sh flink --nodes 1 --signal term --restarts 2
stage flink-commit      180 on_fast compat-tests/apps/run.sh flink-commit --signal kill --restarts 2
stage streams           240 on_fast compat-tests/apps/run.sh streams --restarts 2
stage link              960 on_fast compat-tests/link/run.sh move running gaps orders scale
stage release-build     900 cargo build --locked --release
stage binary             60 on_release scripts/release/binary.sh "$target/release/katomic"
stage instructions      180 on_release scripts/instructions.sh
stage faults-commit     240 on_release scripts/faults.sh --seconds 60 --seed "$seed" --patience 120 --order commit
stage million-aborts    180 on_release cargo test --locked --test wire a_million_aborts -- --ignored --nocapture
stage million-watched   120 on_release cargo test --locked --test wire a_million_watched -- --ignored --nocapture

tier full
stage simulation-5000        - scripts/sim.sh 5000
stage walk-2000              - scripts/sim.sh --walk
stage walk-real-100          - on_fast scripts/sim.sh --walk-real
stage simulation-mutants     - scripts/sim.sh --mutants
stage simulation-real-time   - scripts/sim.sh --real
stage fuzz                   - env FUZZ_TIMES=100 cargo test --locked --lib hostile
stage schema-judges          - compat-tests/schemas/run.sh
stage faults-seed-1          - on_fast scripts/faults.sh --seconds 720 --seed 1 --pace 60 --patience 150
stage faults-seed-2          - on_fast scripts/faults.sh --seconds 720 --seed 2 --pace 60 --patience 150
stage faults-seed-3          - on_fast scripts/faults.sh --seconds 720 --seed 3 --pace 60 --patience 150
stage faults-seed-4          - on_fast scripts/faults.sh --seconds 720 --seed 4 --pace 60 --patience 150
stage faults-seed-5          - on_fast scripts/faults.sh --seconds 720 --seed 5 --pace 60 --patience 150
stage faults-five-nodes      - on_fast scripts/faults.sh --nodes 5 --seconds 300 --seed 7 --pace 60 --patience 150
stage faults-replicated      - on_fast scripts/faults.sh --seconds 300 --seed 6 --pace 60 --patience 150 -- --set katomic.txn.staging=replicated
stage faults-memory          - on_fast scripts/faults.sh --seconds 300 --seed 8 --pace 60 --patience 150 --order commit -- --set katomic.txn.staging=memory
stage lasting-faults         - on_fast scripts/faults.sh --lasting --seconds 0 --seed 1 --pace 60 --patience 150
stage lasting-five-nodes     - on_fast scripts/faults.sh --lasting --nodes 5 --seconds 0 --seed 2 --pace 60 --patience 150
stage crashes-long           - on_fast scripts/crash.sh --seconds 600 --seed 7
stage outbox-long            - on_fast compat-tests/outbox/run.sh --seconds 1800 --seed 7 --patience 300 --acls-and-backup
stage flink-long             - on_fast compat-tests/apps/run.sh flink flink-commit --restarts 10
stage streams-long           - on_fast compat-tests/apps/run.sh streams --restarts 10
stage debezium               - on_fast compat-tests/apps/run.sh debezium --restarts 10
stage spring                 - on_fast compat-tests/apps/run.sh spring --restarts 10
stage quix                   - on_fast compat-tests/apps/run.sh quix --restarts 10
stage fanout                 - on_fast compat-tests/apps/run.sh fanout --restarts 10
stage apps-on-kafka          - on_fast compat-tests/apps/run.sh all --target kafka --restarts 2
stage acls-three-nodes       - on_fast compat-tests/security/matrix/run.sh --nodes 3
stage acls-on-kafka          - on_fast compat-tests/security/matrix/run.sh --target kafka
stage secured-clients-all    - on_fast compat-tests/security/clients/run.sh --full
stage security-rollout       - on_fast compat-tests/security/operations/run.sh rollout
stage disaster               - on_fast scripts/backup.sh disaster
stage full-disk              - on_fast scripts/full_disk.sh
stage large-transaction      - on_release scripts/large_transaction.sh
stage low-memory             - on_release scripts/low_memory.sh
stage low-memory-schemas     - on_release scripts/low_memory.sh --schemas
stage mutants                - on_fast scripts/mutants.sh
stage grafana                - on_fast grafana/test.sh
stage operators-day          - on_fast scripts/operators_day.sh
stage installs               - scripts/release/installs.sh
stage archives               - scripts/release.sh
stage images                 - docker/images.sh
stage containers             - on_release docker/test.sh
stage partitions             - on_release scripts/partitions.sh
stage partitions-three-nodes - on_release scripts/partitions.sh --nodes 3
stage partitions-tiered      - cargo test --locked --lib archive::idle -- --ignored
stage audit-200000           - on_release cargo test --locked --test wire an_audit_of -- --ignored --nocapture
stage lost-leaders           - on_fast scripts/failover.sh
stage soak                   - on_release scripts/soak.sh --seconds 7200 --kill-every 300
stage upgrade                - on_fast scripts/upgrade.sh ${UPGRADE_FROM:+--from "$UPGRADE_FROM"}
stage link-expiry            - cargo test --locked --test wire link::slow -- --ignored
stage link-10-gib            - on_release compat-tests/link/run.sh speed --gib 10 --rounds 1
stage mirror                 - on_fast compat-tests/mirror/run.sh
stage mirror-exactly-once    - on_fast compat-tests/mirror/run.sh --exactly-once
stage status-page            - on_fast scripts/status_page.sh
stage upstream-suites        - on_fast compat-tests/run.sh upstream
stage upstream-send-order    - on_fast env TXN_ORDER=send compat-tests/run.sh upstream/franz-go upstream/librdkafka upstream/rust-rdkafka
stage apps-send-order        - on_fast compat-tests/apps/run.sh all --restarts 10 --set katomic.default.txn.order=send
# Four nodes with 8 GiB each, and their logs.
stage join                   - on_release scripts/join.sh
# Only that every run gives figures. No test depends on how fast the machine is.
stage bench-tiered           - on_release scripts/backup.sh tiered
stage bench-store            - on_release scripts/backup.sh latency
stage bench-quick            - on_release scripts/bench.sh --quick
stage bench-http             - on_release scripts/http_bench.sh
stage bench-pipe             - on_release scripts/pipe_bench.sh --rounds 11
stage bench-security         - on_release scripts/security_bench.sh --rounds 1
