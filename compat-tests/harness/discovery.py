"""Finds the repository's test files. A new file or folder of checks needs no entry here."""

from pathlib import Path

TOP_FOLDERS = "compat-tests", "scripts"
# Folders that a build or an install by hand can leave in the tree.
INSTALLED = {"target", "node_modules", "site-packages"}
# The folders whose tests pytest does not collect, each with the script that runs them during a stage.
RUN_BY_SCRIPT = {
    "compat-tests/outbox": "compat-tests/outbox/run.sh",
    "compat-tests/python/aiokafka": "compat-tests/python/aiokafka/run.sh",
    "compat-tests/python/confluent-kafka": "compat-tests/python/confluent-kafka/run.sh",
    "compat-tests/python/crash": "scripts/crash.sh",
    "compat-tests/python/faults": "scripts/faults.sh",
    "compat-tests/python/kafka-python": "compat-tests/python/kafka-python/run.sh",
}
# Stages start in the order of their files, so the longest come first. Files that match none of these come last.
START_ORDER = """
    harness/test_gate.py harness/test_builds.py harness/test_simulation.py test_suites.py fan-out/ link/ security/ apps/
    mirror/ serializers/ declared/ frameworks/ examples/ relay/ jobs/ queues/ deploy/ standby/ entries/ monitors/
    http-proxy/ old-clients/ python/ operations/backup/ scripts/bench/test_ scripts/ operations/
"""


def is_test_file(file: Path) -> bool:
    return file.match("test_*.py") or file.match("*_test.py")


def all_test_files(root: Path) -> list[Path]:
    """Returns the test files below TOP_FOLDERS, relative to `root`."""
    files = (file.relative_to(root) for top in TOP_FOLDERS for file in (root / top).rglob("*.py"))
    return sorted(file for file in files if is_test_file(file) and INSTALLED.isdisjoint(file.parts))


def start_rank(file: Path) -> int:
    name = str(file).removeprefix("compat-tests/")
    prefixes = START_ORDER.split()
    return next((rank for rank, prefix in enumerate(prefixes) if name.startswith(prefix)), len(prefixes))


def pytest_files(root: Path) -> list[Path]:
    """Returns the files to collect, in the order in which their stages start."""
    return sorted((file for file in all_test_files(root) if str(file.parent) not in RUN_BY_SCRIPT), key=start_rank)
