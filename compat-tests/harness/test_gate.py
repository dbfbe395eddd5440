"""The gate: linters, unit and wire tests, and short runs of clients and faults on the debug build."""

import os
import re

from harness import COMPAT, ROOT, shell, tools
from harness.plugin import stage
from pytest import mark

pytestmark = [mark.gate, mark.profile("debug")]
LINT, CARGO = mark.xdist_group("lint"), mark.xdist_group("cargo")
SOURCES = [
    stage("linters", "scripts/lint.sh --no-floor", marks=[LINT, mark.budget(420), mark.needs("shellcheck", "go")]),
    stage("sources", "scripts/check.sh fmt deny mutants", marks=[LINT, mark.budget(60), mark.needs("cargo-deny")]),
    stage("clippy", "scripts/check.sh clippy clippy-simulation", marks=[CARGO, mark.budget(660)]),
]


@mark.build
@mark.parametrize("line", SOURCES)
def test_sources(line):
    shell(line)


@mark.stage("checkers")
def test_the_dashboards_are_what_their_generator_writes():
    shell("python3 -B grafana/dashboards.py --check")


@mark.stage("checkers")
def test_the_operators_day_causes_each_alert_or_says_that_it_does_not():
    """The day itself is a long check, which would notice a new alert much later."""
    rules = "".join(file.read_text() for file in ROOT.glob("grafana/alerts/*.yaml"))
    alerts = set(re.findall(r"- alert: (\w+)", rules))
    assert alerts == set(re.findall(r'"(Katomic\w+)"', (COMPAT / "python/failover/day.py").read_text()))


@mark.stage("build")
@mark.build
@CARGO
@mark.budget(660)
def test_debug_build(binary):
    shell("", binary, "--version")


# The JVMs and nodes of other stages would starve the clusters that these tests run in real time.
@mark.alone
@mark.stage("tests", only=("", "testing:: releases::"))
@mark.needs("jq", "openssl")
@mark.budget(1080)
def test_the_readmes_test_command(size):
    # Many tests wait for timeouts, so more threads than cores keep the machine busy.
    threads = len(os.sched_getaffinity(0)) + 2
    line = f"cargo test --locked --lib --test wire --no-fail-fast -- --test-threads={threads} {size.only}"
    # A walk takes a minute, so the README's command plays only the first seed.
    shell(line, SIM_WALKS=2)


@mark.stage("clients-short", case=("", "txn_commit"))
@mark.needs("java", "go")
@mark.budget(300)
@mark.xdist_group("clients")
def test_three_clients(binary, size):
    suites = "java/kafka-clients python/confluent-kafka go/franz-go"
    shell(f"compat-tests/run.sh {suites}", KATOMIC_BIN=binary, KAFKA_CLIENTS="4.4", CASE=size.case)


@mark.stage("tutorial")
@mark.budget(60)
def test_the_tutorial_with_its_python_client():
    tools.python()
    shell("cargo test --locked --test wire docs::tutorial", TUTORIAL_NEEDS_PYTHON=1)


@mark.stage("faults-short", seconds=(30, 10), seed=os.getenv("CRASH_SEED", "1"))
@mark.needs("java")
@mark.budget(180)
@mark.xdist_group("faults")
def test_faults(binary, size):
    shell(f"scripts/faults.sh --seconds {size.seconds} --seed {size.seed} --patience 120", KATOMIC_BIN=binary)
