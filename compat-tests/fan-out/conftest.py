"""The fixture of the tests with limited links."""

from fan_readers import programs
from harness import Case
from harness.needs import lacks
from harness.network import Network
from pytest import fixture, skip


@fixture
def network(case: Case) -> Network:
    if missing := lacks("root") or lacks("nft"):
        skip(f"its tests with limited links need {missing}")
    programs()
    return Network(case)
