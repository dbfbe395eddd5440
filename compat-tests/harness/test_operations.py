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
    stage("setups", "compat-tests/deploy/setups/run.sh", marks=[mark.extended, SETUPS]),
    stage("binary", 'scripts/release/binary.sh "$KATOMIC_BIN"', marks=[mark.extended, RELEASE, mark.needs("ip")]),
    stage("million-aborts", f"{WIRE} a_million_aborts", marks=[mark.extended, RELEASE, mark.alone]),
    stage("million-watched", f"{WIRE} a_million_watched", marks=[mark.extended, RELEASE]),
    stage("registry-limits", f"{WIRE} --test-threads=1 registry::limits", marks=[mark.extended, mark.alone]),
    stage("link-expiry", f"{WIRE} link::slow", marks=[FULL]),
    stage("audit-200000", f"AUDIT_SEGMENTS={{n}} {WIRE} an_audit_of", marks=[FULL, RELEASE], n=(200_000, 4000)),
    stage("walk-real-100", "scripts/sim.sh --walk-real {seeds}", marks=[FULL], seeds=(100, 1)),
    stage("full-disk", "scripts/full_disk.sh", marks=[FULL, AS_ROOT]),
    stage("low-memory", "scripts/low_memory.sh --seconds {seconds}", marks=[FULL, RELEASE, AS_ROOT], seconds=(60, 5)),
    stage("low-memory-schemas", "scripts/low_memory.sh --schemas", marks=[*MEASURED, AS_ROOT]),
    stage("grafana", "grafana/test.sh", marks=[FULL, mark.needs("prometheus", "node")]),
    stage("operators-day", "scripts/operators_day.sh", marks=[FULL, mark.needs("prometheus")]),
    stage("status-page", "scripts/status_page.sh", marks=[FULL, mark.needs("chromium")]),
    stage("partitions", PARTITIONS, marks=MEASURED, **MANY),
    stage("partitions-three-nodes", f"{PARTITIONS} --nodes 3", marks=MEASURED, **MANY),
    stage("lost-leaders", "scripts/failover.sh --kills {n} --transfers {n}", marks=[FULL, mark.alone], n=(20, 2)),
    stage("soak", SOAK, marks=[FULL, RELEASE, mark.needs("java")], seconds=(7200, 20), every=(300, 8)),
    stage("join", JOIN, marks=[*MEASURED, mark.needs("java", "jq")], flags=("", SMALL_JOIN)),
]


@mark.parametrize("line", LINES)
def test_script(line, binary, size):
    shell(line.format(**vars(size)), KATOMIC_BIN=binary)


@mark.stage("containers", profile=("release", "fast"), setups="")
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


@mark.stage("upgrade")
@mark.full
@mark.parametrize("old", RELEASES, indirect=True)
def test_a_cluster_upgrades_node_by_node(old, binary):
    shell("scripts/upgrade.sh --from", old, KATOMIC_BIN=binary)
