"""Tests how stages are selected, reported and resumed, and how tests get their ports."""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor

from harness import ROOT, attempt
from harness.case import PORTS
from pytest import fixture, mark

pytestmark = [mark.stage("runner"), mark.gate]
STAGES = """
from harness import shell
from harness.plugin import stage
from pytest import mark

@mark.parametrize("line", [
    stage("a", "echo {n} >>$HERE/ran", marks=[mark.gate, mark.budget(0), mark.xdist_group("g")], n=(9, 1)),
    stage("b", "test -e $HERE/repaired; true", marks=[mark.extended, mark.xdist_group("g")]),
    stage("c", "true", marks=[mark.extended, mark.alone]),
    stage("d", "false", marks=[mark.full, mark.needs("absent-one", "absent-two")]),
])
def test(line, size):
    shell(line.format(**vars(size)))
"""
CASES = """
from harness import Case

for _ in range(50):
    with Case("", None) as case:
        print(*case.ports(5))
"""


@fixture
def runner(tmp_path):
    (tmp_path / "scripts/own").mkdir(parents=True)
    (tmp_path / "scripts/own/test_stages.py").write_text(STAGES)
    variables = os.environ | {"HERE": str(tmp_path), "CARGO_TARGET_DIR": str(tmp_path)}
    return lambda flags: attempt(ROOT / "scripts/test.sh", "--root", tmp_path, *flags.split(), env=variables)


def test_a_run_goes_on_after_a_failure_and_ends_with_one_table(runner, tmp_path):
    run = runner("--full --short")
    rows = "a .* passed, but over its budget", "b .* FAILED", "c .* passed", "d .* skipped: needs absent-one", "total"
    assert re.search(".*\n".join(["=== stages", *rows]) + ".*\n$", run.stdout), run
    assert len(set(re.findall(r"\[gw\d\]", run.stdout))) == 1, "the stages of a group must take turns"
    assert (run.returncode, (tmp_path / "ran").read_text()) == (1, "1\n")


def test_a_failed_run_resumes_and_a_complete_run_starts_again(runner, tmp_path):
    for code, expected in (1, "5\n"), (0, "5\n"), (0, "5\n5\n"):
        assert (runner("--full --size n=5").returncode, (tmp_path / "ran").read_text()) == (code, expected)
        (tmp_path / "repaired").touch()


@mark.parametrize(
    ("flags", "error"),
    [("typo", "no such stage"), ("d", "absent-one.*\n.*absent-two"), ("--size m=1", "m=1"), ("--size n=x", "'x'")],
    ids=["stage", "tools", "size", "value"],
)
def test_a_mistake_is_named_before_any_stage_runs(runner, flags, error):
    run = runner(f"--only a {flags}")
    assert run.returncode and not run.stdout and re.search(error, run.stderr), run


def test_no_process_gets_the_ports_of_an_ended_test_even_at_the_end_of_the_range(tmp_path):
    (tmp_path / f"katomic-test-next-port-{os.getuid()}").write_text(str(PORTS[-100]))
    variables = os.environ | {"TMPDIR": str(tmp_path)}
    with ThreadPoolExecutor(2) as pool:
        runs = list(pool.map(lambda _: attempt(sys.executable, "-c", CASES, env=variables), range(3)))
    ports = {int(port) for run in runs for port in run.stdout.split()}
    assert len(ports) == 3 * 50 * 5 and max(ports) < PORTS.stop + 5, runs
