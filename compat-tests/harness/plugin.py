"""The fixtures of the checks. compat-tests/harness/pytest.ini explains the markers."""

import fcntl
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from .case import HOST, Case
from .processes import ROOT, run, shell
from .tools import TARGET

BUILDS = {
    "debug": "cargo test --locked --lib --test wire --no-run",
    "fast": "cargo build --locked --profile fast",
    "release": "cargo build --locked --release",
}
# The commits or programs to upgrade from. The last one is the short form.
OLD = os.getenv("UPGRADE_FROM", "").splitlines() or (ROOT / "scripts/releases.txt").read_text().split()
RELEASES = [pytest.param(name, marks=[] if name == OLD[-1] else [pytest.mark.long]) for name in OLD]


def stage(name: str, *values: object, marks: Any = (), **sizes: object) -> Any:
    """Returns the parameters of a test that is a stage of its own."""
    return pytest.param(*values, id=name, marks=[pytest.mark.stage(name, **sizes), *marks])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--short", action="store_true")
    parser.addoption("--keep", action="store_true")
    parser.addoption("--size", action="append", default=[])
    parser.addoption("--binary", help="use it for every profile")
    parser.addoption("--builds", type=Path, help="the folder for this run's copies of the binaries")


def pytest_configure() -> None:
    # As an exception, these signals let the fixtures end their processes.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)


@pytest.fixture(autouse=True)
def environment() -> Iterator[None]:
    """The caller's variables must not configure the nodes or log the commands in. A test may change its own."""
    kept = {name: it for name, it in os.environ.items() if not name.startswith(("KATOMIC_", "AWS_", "RP_BOOTSTRAP"))}
    kept |= {it: os.environ[it] for it in ("KATOMIC_LOG", "KATOMIC_STATIC", "KATOMIC_UNIT_TESTS") if it in os.environ}
    kept |= {name: f"{HOST},{kept.get(name, '')}" for name in ("no_proxy", "NO_PROXY")}
    with mock.patch.dict(os.environ, kept, clear=True):
        yield


def sizes_of(item: pytest.Item) -> dict[str, Any]:
    """Returns the sizes in the marker `stage`. A pair has the usual value, and the one for --short."""
    given, short = next(item.iter_markers("stage")).kwargs, item.config.option.short
    sizes = {name: value[short] if isinstance(value, tuple) else value for name, value in given.items()}
    sizes.pop("shows", None)
    changes = (change.partition("=") for change in item.config.option.size)
    return sizes | {name: type(sizes[name])(text) for name, _, text in changes if name in sizes}


@pytest.fixture
def size(request: pytest.FixtureRequest) -> SimpleNamespace:
    return SimpleNamespace(**sizes_of(request.node))


@pytest.fixture
def binary(request: pytest.FixtureRequest) -> str:
    """It is a copy, because the simulator's build replaces Cargo's binary with one that does not work."""
    option = request.config.option
    profile = request.node.get_closest_marker("profile", pytest.mark.profile("fast").mark).args[0]
    copy = option.builds / profile / "katomic"
    # With --only and --jobs, several stages may be the first to need it.
    with (option.builds / f"{profile}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not option.binary and not copy.exists():
            shell(f"{BUILDS[profile]}; install -D", TARGET / profile / "katomic", copy.with_suffix(".new"))
            copy.with_suffix(".new").rename(copy)
    return str(option.binary or copy)


@pytest.fixture
def old(binary: str, request: pytest.FixtureRequest) -> str:
    """The program of one of RELEASES."""
    return run("scripts/upgrade.sh", "--build", "--from", request.param, "--to", binary, cwd=ROOT, seconds=7200).strip()


@pytest.fixture
def case(binary: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Case]:
    """Its folder is the current directory, and stays after a failure."""
    home, failures = Path(tempfile.mkdtemp(prefix="katomic-test.")), request.session.testsfailed
    monkeypatch.chdir(home)
    print(f"\nlogs and data: {home}")
    with Case(binary, home) as case:
        yield case
    if request.session.testsfailed == failures and not request.config.option.keep:
        shutil.rmtree(home)
