"""Scenarios in which pods stop, move or are evicted while clients run."""

import json
import os
import signal
from functools import partial
from pathlib import Path

import machine
from control_plane import NAMESPACE
from datacentre import Datacentre
from harness import ROOT, attempt, expect, run, until
from installation import SMALL, Installation

# The longest pause in seconds. The machine's two cores also run Kubernetes, and start the pods.
BRIEF = 5
# If all pods move, their names lead to other addresses for 30 s, and a client backs off for up to 10 s.
ALL_MOVED = 60
DRAIN = "drain", machine.NAME, "--ignore-daemonsets", "--dry-run=server"


def install_as_the_manual_says(centre: Datacentre) -> Installation:
    it = Installation(centre, "katomic")
    commands = (ROOT / "docs/kubernetes.md").read_text().partition("```sh\n")[2].partition("```")[0]
    commands = commands.replace("REPOSITORY", "katomic").replace("TAG", f"latest,{SMALL}")
    path = f"{it.helm.parent}:{it.api.programs}:{os.environ['PATH']}"
    run("bash", "-ec", commands, cwd=ROOT, env=os.environ | {"PATH": path})
    return it


def delete(it: Installation, *indexes: int, flags: tuple[str, ...] = ()) -> None:
    run(it.api.programs / "kubectl", "delete", "pod", *(f"{it.name}-{index}" for index in indexes), *flags)


def process_of(it: Installation, index: int) -> int:
    container = it.container(index)["containerID"].partition("//")[2]
    return int(Path("/run/containerd/io.containerd.runtime.v2.task/k8s.io", container, "init.pid").read_text())


def restarts(centre: Datacentre) -> None:
    """The leader's pod ends in every way. Then all pods do."""
    it = install_as_the_manual_says(centre)
    before = it.identity()
    expect("the volume's group", centre.volume_of("katomic-0").stat().st_gid, 101)
    with it.writing() as traffic:
        with traffic.step("delete the leader's pod", BRIEF):
            delete(it, leader := it.leader())
            it.await_log(leader, "serving node")
            # Its name leads to its old address for up to 30 s.
            until("the pod to be in sync", partial(it.status, (leader + 1) % 3), 10)
            it.settle()
            assert "majority of the voters is down" not in it.log(leader)
        with traffic.step("helm upgrade", BRIEF):
            it.upgrade("settings.message.max.bytes=2000000")
        expect("the errors of clean stops", centre.logged(" ERROR "), [])
        with traffic.step("force-delete the leader's pod", BRIEF):
            delete(it, it.leader(), flags=("--force", "--grace-period=0"))
            it.settle()
        with traffic.step("kill the leader", BRIEF):
            os.kill(process_of(it, leader := it.leader()), signal.SIGKILL)
            it.case.wait("a restart", lambda: it.container(leader)["restartCount"])
            it.settle()
        with traffic.step("delete all pods", ALL_MOVED):
            delete(it, 0, 1, 2)
            it.settle()
    expect("the members", it.identity(), before)


def evict(it: Installation, index: int) -> bool:
    """Returns whether the disruption budget allowed it."""
    pod = f"{it.name}-{index}"
    eviction = f'{{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {{"name": "{pod}"}}}}'
    path = f"--raw=/api/v1/namespaces/{NAMESPACE}/pods/{pod}/eviction"
    done = attempt(it.api.programs / "kubectl", "create", path, "-f-", stdin=eviction)
    assert done.returncode == 0 or "disruption budget" in done.stderr, done
    return done.returncode == 0


def evictions(centre: Datacentre) -> None:
    """Pods are evicted as fast as their budget allows, but none while a follower is out of sync."""
    centre.volume_size = "4g"
    it = install_as_the_manual_says(centre)
    assert "local storage" in attempt(it.api.programs / "kubectl", *DRAIN).stderr
    it.api.kubectl(*DRAIN, "--delete-emptydir-data")
    with it.writing() as traffic:
        for seconds in 30, 30, 5, 5, 5, 5:
            centre.dns.kill()
            centre.start_dns(seconds)
            with traffic.step(f"evict all pods, with DNS answers that last {seconds} s", BRIEF):
                for index in range(3):
                    it.case.wait(f"the eviction of pod {index}", partial(evict, it, index), 0.5)
                it.settle()
        expect("the errors of clean stops", centre.logged(" ERROR "), [])
        leader = it.leader()
        full, other = (leader + 1) % 3, (leader + 2) % 3
        with traffic.step("fill a follower's disk", BRIEF):
            volume = centre.volume_of(f"katomic-{full}")
            disk = os.statvfs(volume)
            run("mount", "-o", f"remount,size={(disk.f_blocks - disk.f_bfree) * disk.f_frsize + 2**20}", volume)
            it.case.wait("the follower to be unready", lambda: not it.is_ready(full))
            it.api.kubectl("wait", "pdb/katomic", "--for=jsonpath={.status.disruptionsAllowed}=0")
            assert it.is_ready(leader) and it.is_ready(other)
            assert not evict(it, leader) and not evict(it, other)
            run("mount", "-o", f"remount,size={centre.volume_size}", volume)
            it.case.wait("an eviction after the follower has caught up", lambda: evict(it, other), 0.5)
            it.settle()


def resizing(centre: Datacentre) -> None:
    """Small pods lose the leader's volume, become five and three again, and get more memory while they run."""
    it = Installation(centre, "katomic")
    it.upgrade("resources.limits.cpu=500m,resources.limits.memory=256Mi,resources.requests.memory=128Mi")
    with it.writing() as traffic:
        with traffic.step("replace the leader's volume", BRIEF):
            node = it.identity()[1][leader := it.leader()]
            it.lose_volume(leader)
            it.replace(leader, node)
        with traffic.step("scale from 3 to 5", BRIEF):
            it.upgrade("replicas=5")
        with traffic.step("remove two nodes that lead in turn, and scale to 3", BRIEF):
            for node in it.identity()[1][:2:-1]:
                it.katomic(f"cluster transfer --to {node}")
                it.katomic(f"cluster remove {node}")
            it.upgrade("replicas=3")
        with traffic.step("a wrong setting, and helm rollback", BRIEF):
            run(*it.command("settings.log.retention.mss=1"))
            it.await_log(2, "log.retention.mss")
            run(it.helm, "rollback", it.name)
            it.settle()
        with traffic.step("resize the leader's memory in place", BRIEF):
            leader, container = it.leader(), {"name": "katomic", "resources": {"limits": {"memory": "512Mi"}}}
            patch = json.dumps({"spec": {"containers": [container]}})
            it.api.kubectl("patch", f"pod/katomic-{leader}", "--subresource=resize", "--patch", patch)
            it.case.wait("the new limit", lambda: it.container(leader)["resources"]["limits"]["memory"] == "512Mi")
            expect("the restarts", it.container(leader)["restartCount"], 0)


def swap(it: Installation) -> None:
    """Stops all pods, and starts each with the former address of the next one."""

    def address(index: int) -> str:
        return str(it.pod(index).get("status", {}).get("podIP", ""))

    def resolves(index: int) -> bool:
        look_up = *it.centre.seen_from(NAMESPACE), "getent", "ahostsv4", f"katomic-{index}.katomic.{NAMESPACE}.svc"
        return attempt(*look_up).stdout.startswith(f"{address(index)} ")

    former = [address(index) for index in range(3)]
    # The cache then has the old addresses for as long as it can.
    it.centre.dns.kill()
    it.centre.start_dns()
    for index in range(3):
        it.case.wait("the name of a pod", partial(resolves, index))
    it.api.kubectl("scale", "statefulset/katomic", "--replicas=0")
    it.case.wait("the pods to go", lambda: not it.api.items("pods"))
    for index in range(3):
        it.centre.give_next(former[(index + 1) % 3])
        it.api.kubectl("scale", "statefulset/katomic", f"--replicas={index + 1}")
        expect("the pod's address", it.case.wait("an address", partial(address, index)), former[(index + 1) % 3])


def swapped_addresses(centre: Datacentre, runs: str) -> None:
    """Stale DNS leads clients and nodes to the wrong pods."""
    it = install_as_the_manual_says(centre)
    with it.writing() as traffic:
        for turn in range(int(runs)):
            with traffic.step(f"swap the addresses, run {turn + 1}", ALL_MOVED):
                swap(it)
                it.settle()
