"""The suites that have a script of their own: clients, faults, crashes, outbox workers and the schema judges."""

import os

from harness import COMPAT, shell, tools
from harness.plugin import stage
from pytest import mark, param

SEED = os.getenv("CRASH_SEED", "1")
EXTENDED, FULL = [mark.extended], [mark.full]
pytestmark = mark.needs("java")

CLIENTS = [
    stage("clients", "", suites="all", case=("", "txn_commit")),
    stage(
        "failover",
        "--nodes 3 --failover",
        suites=("all", "python/confluent-kafka"),
        case=("", "leader_killed_before_commit"),
    ),
]
STANDARD, PACED = f"--seed {SEED} --patience 120", "--pace 60 --patience 150"
STAGING, STRACE = "-- --set katomic.txn.staging", [mark.full, mark.needs("strace")]
MINUTES_5 = {"marks": FULL, "seconds": (300, 10)}
AFFECT_READERS = "kill-follower,cut-follower,pause-follower,freeze-disk-follower,transfer,kill-leader,cut-leader"
FAULTS = [
    stage(
        "faults",
        f"{STANDARD} --bulk",
        marks=EXTENDED,
        seconds=(90, 10),
        shows="Three nodes lose and duplicate no acknowledged write, and show no partial transaction, under kills, "
        "pauses, network partitions, power loss, slow disks, clock jumps and node replacement. A fault of one "
        "node that comes alone aborts no transaction.",
    ),
    stage(
        "faults-commit",
        f"{STANDARD} --order commit",
        marks=[*EXTENDED, mark.profile("release")],
        seconds=(60, 10),
        shows="The same as faults, in commit order.",
    ),
    stage(
        "faults-moved",
        f"{STANDARD} --moved",
        marks=EXTENDED,
        seconds=(60, 10),
        faults=AFFECT_READERS,
        shows="The same as faults, while the leader moves readers to followers: none repeats, skips or resets an "
        "offset.",
    ),
    *(stage(f"faults-seed-{seed}", f"{PACED} --seed {seed}", marks=FULL, seconds=(720, 5)) for seed in range(1, 6)),
    stage("faults-five-nodes", f"{PACED} --seed 7 --nodes 5", **MINUTES_5),
    stage("faults-replicated", f"{PACED} --seed 6 {STAGING}=replicated", **MINUTES_5),
    stage("faults-memory", f"{PACED} --seed 8 --order commit {STAGING}=memory", **MINUTES_5),
    stage("lasting-faults", f"{PACED} --lasting --seed 1", marks=STRACE, seconds=0, faults=("", "latency")),
    stage(
        "lasting-five-nodes",
        f"{PACED} --lasting --seed 2 --nodes 5",
        marks=STRACE,
        seconds=0,
        faults=("", "partial-partition"),
    ),
]
CRASHES = [
    stage(
        "crashes",
        SEED,
        marks=EXTENDED,
        seconds=(60, 10),
        shows="After kill -9 under load, no acknowledged write is lost or duplicated, and no transaction is partial.",
    ),
    stage("crashes-long", 7, marks=FULL, seconds=(600, 10)),
]
OUTBOX = [
    stage("outbox", "timeout -k 60 600", f"--seed {SEED} --bulk", marks=EXTENDED, seconds=(30, 10)),
    stage("outbox-long", "", "--seed 7 --patience 300 --acls-and-backup", marks=FULL, seconds=(1800, 10)),
]
UPSTREAM = [
    param(suite, order, marks=[mark.stage(name, case=("", "TestGroupETL")), *more])
    for name, order, suites in [
        ("upstream-suites", "", sorted(it.parent.name for it in COMPAT.glob("upstream/*/run.sh"))),
        ("upstream-send-order", "send", ["franz-go", "librdkafka", "rust-rdkafka"]),
    ]
    for suite in suites
    for more in [[] if suite == "franz-go" else [mark.long, mark.needs("node", "make", "rapidjson")]]
]


@mark.extended
@mark.needs("go", "node", "make")
@mark.xdist_group("clients")
@mark.parametrize("flags", CLIENTS)
def test_clients(flags, binary, size):
    shell(f"compat-tests/run.sh {size.suites} {flags}", KATOMIC_BIN=binary, CASE=size.case)


@mark.xdist_group("faults")
@mark.parametrize("flags", FAULTS)
def test_faults(flags, binary, size):
    only = vars(size).get("faults", "")
    shell(f"scripts/faults.sh --seconds {size.seconds} --faults '{only}' {flags}", KATOMIC_BIN=binary)


@mark.xdist_group("crashes")
@mark.parametrize("seed", CRASHES)
def test_crashes(seed, binary, size):
    shell(f"scripts/crash.sh --seconds {size.seconds} --seed {seed}", KATOMIC_BIN=binary)


@mark.needs("go", "make")
@mark.xdist_group("outbox")
@mark.parametrize(("limit", "flags"), OUTBOX)
def test_outbox_workers(limit, flags, binary, size):
    shell(f"{limit} compat-tests/outbox/run.sh --seconds {size.seconds} {flags}", KATOMIC_BIN=binary)


@mark.full
@mark.needs("go")
@mark.xdist_group("upstream")
@mark.parametrize(("suite", "order"), UPSTREAM)
def test_a_clients_own_suite(suite, order, binary, size):
    shell(f"compat-tests/run.sh upstream/{suite}", KATOMIC_BIN=binary, TXN_ORDER=order, CASE=size.case)


@mark.stage("schema-judges", pairs=(10_000, 100), seed=1, formats="avro protobuf json")
@mark.full
def test_other_programs_agree_on_generated_schemas_or_differ_by_a_documented_rule(size):
    python, jars = tools.python(COMPAT / "schemas"), tools.class_path(COMPAT / "schemas")
    line = f"python -u compat-tests/schemas/main.py --pairs {size.pairs} --seed {size.seed} --formats {size.formats}"
    shell(line, PATH=f"{python.parent}:{os.environ['PATH']}", CLASSPATH=jars, PYTHONHASHSEED=0)
