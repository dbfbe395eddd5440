"""Tests how test files are found, how stages are selected, reported and resumed, and how tests get ports."""

import os
import re
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import CompletedProcess

from harness import ROOT, attempt
from harness.case import PORTS
from harness.discovery import RUN_BY_SCRIPT, all_test_files, is_test_file
from pytest import fixture, mark

pytestmark = [mark.stage("runner"), mark.gate]
Runner = Callable[[str], CompletedProcess[str]]
STAGES = """
from harness import shell
from harness.plugin import stage
from pytest import mark

@mark.parametrize("line", [
    stage("a", "echo {n} >>$HERE/ran", marks=[mark.gate, mark.budget(0), mark.xdist_group("g")], n=(9, 1)),
    stage("b", "test -e $HERE/repaired; true", marks=[mark.extended, mark.xdist_group("g")]),
    stage("c", "true", marks=[mark.extended, mark.alone], shows="It passes."),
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


def test_a_file_in_a_new_folder_joins_its_stage_or_stops_the_run(runner: Runner, tmp_path: Path) -> None:
    file = tmp_path / "compat-tests/new/folder/test_new.py"
    file.parent.mkdir(parents=True)
    file.write_text("from pytest import mark\n@mark.stage('new')\n@mark.gate\ndef test(): pass\n")
    assert re.search("^gate +new", runner("--list").stdout, re.MULTILINE)
    file.write_text("def test(): pass\n")
    run = runner("--list")
    assert run.returncode and "new/folder/test_new.py::test needs the marker `stage`" in run.stderr, run


def test_the_list_prints_a_description_below_its_stage_and_not_as_a_size(runner: Runner) -> None:
    assert re.search(r"^extended +c *\n +It passes\.\nfull +d", runner("--list").stdout, re.MULTILINE)


def test_no_test_file_lies_outside_the_folders_that_are_searched() -> None:
    listed = attempt("git", "ls-files", "-z", cwd=ROOT)
    assert listed.returncode == 0, listed
    tracked = {file for file in map(Path, listed.stdout.split("\0")) if is_test_file(file) and (ROOT / file).exists()}
    assert tracked and tracked - set(all_test_files(ROOT)) == set(), "move these into compat-tests"


def test_every_file_that_pytest_does_not_collect_is_run_by_its_script() -> None:
    files = [file for file in all_test_files(ROOT) if str(file.parent) in RUN_BY_SCRIPT]
    assert {str(file.parent) for file in files} == set(RUN_BY_SCRIPT)
    for file in files:
        script = RUN_BY_SCRIPT[str(file.parent)]
        # `pytest_suite` runs a whole folder, and unittest only the modules that it is given.
        runs_it = rf"^pytest_suite |-m unittest .*\b{file.stem}\b"
        assert re.search(runs_it, (ROOT / script).read_text(), re.MULTILINE), f"{script} does not run {file}"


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
