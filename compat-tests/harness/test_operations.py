"""The scripts for resources and for an operator's work, and the wire tests that are too long for the gate."""

from harness import shell
from harness.plugin import RELEASES, stage
from pytest import mark

WIRE = "cargo test --locked --test wire -- --ignored --nocapture"
RELEASE, FULL, AS_ROOT = mark.profile("release"), mark.full, mark.needs("root")
MEASURED = [FULL, RELEASE, mark.alone]
PARTITIONS, MANY = (
    "scripts/partitions.sh --topics {topics} --groups {groups}",
    {"topics": (10, 1), "groups": (1000, 10)},
)
SOAK, JOIN = "scripts/soak.sh --seconds {seconds} --kill-every {every}", "scripts/join.sh {flags}"
SMALL_JOIN = "--gib 1 --seconds 3 --rate 5000 -- --set log.segment.bytes=8388608"
SETUPS = mark.needs("root", "ip", "openssl", "go", "java", "node")
LINES = [
    stage(
        "setups",
        "compat-tests/deploy/setups/run.sh",
        marks=[mark.extended, SETUPS],
        shows="Redpanda's set-ups start, with the requests of their tools.",
    ),
    stage(
        "binary",
        'scripts/release/binary.sh "$KATOMIC_BIN"',
        marks=[mark.extended, RELEASE, mark.needs("ip")],
        shows="The release binary has at most 72 MB, keeps its functions' names, and runs the README's example.",
    ),
    stage(
        "million-aborts",
        f"{WIRE} a_million_aborts",
        marks=[mark.extended, RELEASE, mark.alone],
        shows="A million aborts in send order take less than 100 MiB.",
    ),
    stage(
        "million-watched",
        f"{WIRE} a_million_watched",
        marks=[mark.extended, RELEASE],
        shows="A million watched partitions take less than 200 MiB.",
    ),
    stage(
        "registry-limits",
        f"{WIRE} --test-threads=1 registry::limits",
        marks=[mark.extended, mark.alone],
        shows="The registry decides on very deep, large or costly schemas within 10 s, and delays no other request.",
    ),
    stage(
        "link-expiry",
        f"{WIRE} link::slow",
        marks=[FULL],
        shows="A missed tombstone stops a mirror, and linked offsets outlast their retention.",
    ),
    stage(
        "audit-200000",
        f"AUDIT_SEGMENTS={{n}} {WIRE} an_audit_of",
        marks=[FULL, RELEASE],
        n=(200_000, 4000),
        shows="An audit of 200,000 archived segments takes less than 200 MiB.",
    ),
    stage("walk-real-100", "scripts/sim.sh --walk-real {seeds}", marks=[FULL], seeds=(100, 1)),
    stage(
        "full-disk",
        "scripts/full_disk.sh",
        marks=[FULL, AS_ROOT],
        shows="On ext4, a full disk loses nothing and needs no restart, and a deletion frees it, also on followers "
        "with smaller disks than the leader's.",
    ),
    stage(
        "low-memory",
        "scripts/low_memory.sh --seconds {seconds}",
        marks=[FULL, RELEASE, AS_ROOT],
        seconds=(60, 5),
        shows="A leader survives overload within 512 MiB. A producer survives its out-of-memory kill.",
    ),
    stage(
        "low-memory-schemas",
        "scripts/low_memory.sh --schemas",
        marks=[*MEASURED, AS_ROOT],
        shows="A leader survives oversized schemas within 512 MiB.",
    ),
    stage(
        "grafana",
        "grafana/test.sh",
        marks=[FULL, mark.needs("prometheus", "node")],
        shows="Dashboards and alerts work with Prometheus.",
    ),
    stage(
        "operators-day",
        "scripts/operators_day.sh",
        marks=[FULL, mark.needs("prometheus")],
        shows="Faults make their alerts fire and clear.",
    ),
    stage(
        "status-page",
        "scripts/status_page.sh",
        marks=[FULL, mark.needs("chromium")],
        shows="The page works in Chromium, with a dead node, a link and hostile names.",
    ),
    stage(
        "partitions",
        PARTITIONS,
        marks=MEASURED,
        **MANY,
        shows="10,000 partitions stay within bounds for start time, memory and open files.",
    ),
    stage("partitions-three-nodes", f"{PARTITIONS} --nodes 3", marks=MEASURED, **MANY),
    stage(
        "lost-leaders",
        "scripts/failover.sh --kills {n} --transfers {n}",
        marks=[FULL, mark.alone],
        n=(20, 2),
        shows="Writes resume within 3 s of a leader's death, no transaction is aborted, and no write fails during a "
        "transfer.",
    ),
    stage(
        "soak",
        SOAK,
        marks=[FULL, RELEASE, mark.needs("java")],
        seconds=(7200, 20),
        every=(300, 8),
        shows="Over two hours of kills, no transaction hangs, and memory and disk use stay flat.",
    ),
    stage(
        "join",
        JOIN,
        marks=[*MEASURED, mark.needs("java", "jq")],
        flags=("", SMALL_JOIN),
        shows="A new node catches up under load, with bounded memory and write latency.",
    ),
]


@mark.parametrize("line", LINES)
def test_script(line, binary, size):
    shell(line.format(**vars(size)), KATOMIC_BIN=binary)


@mark.stage(
    "containers",
    profile=("release", "fast"),
    setups="",
    shows="Both images, the Compose files, Redpanda's set-ups, Testcontainers and a Quarkus application work in a "
    "Docker engine that the stage starts.",
)
@mark.full
@mark.build
@mark.needs("docker", "debootstrap", "kcat", "postgresql", *SETUPS.args)
@mark.parametrize(
    "line", ["docker/test.sh", "compat-tests/deploy/setups/run.sh --engine {setups}"], ids=["images", "setups"]
)
def test_in_a_docker_engine(line, size):
    """It runs among the builds, because it links the static binary unless KATOMIC_STATIC names one."""
    shell(line.format(**vars(size)), STATIC_PROFILE=size.profile)


@mark.stage("bench-quick", flags=("", "--only floor,atomic,recovery"))
@mark.full
@mark.alone
@mark.profile("release")
@mark.needs("java", "go", "make")
def test_every_stage_of_the_benchmark_gives_figures(binary, size):
    shell(f"scripts/bench.sh --quick {size.flags}", KATOMIC_BIN=binary)


@mark.stage(
    "upgrade",
    shows="A rolling upgrade from each release, or from UPGRADE_FROM, and a rollback lose no write, and no job of "
    "a running queue worker.",
)
@mark.full
@mark.parametrize("old", RELEASES, indirect=True)
def test_a_cluster_upgrades_node_by_node(old, binary):
    shell("scripts/upgrade.sh --from", old, KATOMIC_BIN=binary)
