"""Installs and upgrades the chart, on a real kubelet. Each scenario has a machine of its own."""

import os
import sys

import machine
from control_plane import HELMS, KUBERNETES, operator_module
from harness import COMPAT, shell, store
from harness.plugin import OLD
from harness.tools import conda
from pytest import mark, param
from scrape import PROMETHEUS

NEEDS = mark.needs("root", "cgroup-v1", "micromamba", "go", "ip", "nft", "openssl")
pytestmark = [
    mark.stage(
        "chart-pods",
        runs=10,
        shows="On a real kubelet, the chart installs, upgrades, scales and restores. Evictions and swapped addresses "
        "lose and repeat no record. It needs cgroup v1.",
    ),
    mark.full,
    mark.alone,
    NEEDS,
]
# The last one whose manifest was not generated.
RELEASE = "940c7345"
LONG = "membership", "growing", "logins_without_tls", "spread", "restarts", "evictions", "resizing"


def play(case, scenario, *arguments):
    # Nothing can be fetched from within.
    for packages in KUBERNETES, [PROMETHEUS], [machine.KUBELET], [machine.COREDNS], *zip(HELMS.values()):
        conda(*packages)
    operator_module()
    store.program()
    machine.debian()
    words = sys.executable, "-u", COMPAT / "deploy/chart-tests/scenarios.py", scenario, case.binary, *arguments
    path = f"{os.environ['PYTHONPATH']}:{COMPAT}/deploy/setups"
    variables = {"PYTHONPATH": path, "GOPROXY": "off", "no_proxy": "*", "NO_PROXY": "*", "FOLDER": case.home}
    with machine.isolated() as on_the_machine:
        shell('cd "$FOLDER"; exec', *on_the_machine, *words, **variables)


@mark.parametrize("scenario", ["secured", *(param(name, marks=mark.long) for name in LONG)])
def test_scenario(case, scenario):
    play(case, scenario)


@mark.long
def test_no_client_hangs_when_pods_swap_their_addresses(case, size):
    play(case, "swapped_addresses", size.runs)


@mark.long
@mark.parametrize("old", [RELEASE if RELEASE in OLD else OLD[-1]], indirect=True)
def test_a_cluster_of_the_released_manifest_survives(case, old):
    play(case, "released", RELEASE, old)
