"""Installs and upgrades the chart, with its containers as processes. Each scenario has namespaces of its own."""

import os
import sys

from control_plane import HELMS, KUBERNETES, operator_module
from harness import COMPAT, shell, store
from harness.plugin import OLD
from harness.tools import conda
from pytest import mark, param
from scrape import PROMETHEUS

NEEDS = mark.needs("root", "micromamba", "go", "ip", "nft", "openssl")
pytestmark = [mark.stage("chart-pods"), mark.full, NEEDS]
# When the first process of these namespaces ends, so do all others, with their mounts and interfaces.
ISOLATED = "unshare --net --mount --pid --fork --kill-child --mount-proc"
# The last one whose manifest was not generated.
RELEASE = "940c7345"
LONG = "membership", "growing", "logins_without_tls"


def play(case, scenario, *arguments):
    # Nothing can be fetched from within.
    for packages in KUBERNETES, [PROMETHEUS], *zip(HELMS.values()):
        conda(*packages)
    operator_module()
    store.program()
    words = sys.executable, "-u", COMPAT / "deploy/chart-tests/scenarios.py", scenario, case.binary, *arguments
    path = f"{os.environ['PYTHONPATH']}:{COMPAT}/deploy/setups"
    shell(f"exec {ISOLATED}", f"--wd={case.home}", *words, PYTHONPATH=path, GOPROXY="off", no_proxy="*", NO_PROXY="*")


@mark.parametrize("scenario", ["secured", *(param(name, marks=mark.long) for name in LONG)])
def test_scenario(case, scenario):
    play(case, scenario)


@mark.long
@mark.parametrize("old", [RELEASE if RELEASE in OLD else OLD[-1]], indirect=True)
def test_a_cluster_of_the_released_manifest_survives(case, old):
    play(case, "released", RELEASE, old)
