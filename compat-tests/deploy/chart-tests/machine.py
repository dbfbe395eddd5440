"""The one machine of a test's cluster: new namespaces and a cgroup subtree, with containerd and a real kubelet.

The test calls `isolated`, which runs the scenario there. The scenario calls `contain` before anything else. The machine
has no route out, and pulls no image.
"""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

from control_plane import ControlPlane
from harness import expect, run, until
from harness.tools import cached, conda

# Ranges for documentation. The machine has the first address of the pods' range.
PODS, ADDRESS, NAME = "192.0.2.0/24", "192.0.2.1", "machine"
DEBIAN = "containerd", "runc", "containernetworking-plugins", "busybox-static"
KUBELET, COREDNS = "kubernetes-node=1.34.3", "coredns=1.8.4"
CGROUPS, SUBTREE = Path("/sys/fs/cgroup"), "katomic-kubelet"
CONTROLLERS = "cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "systemd", "unified"
# The kubelet sets these, and they belong to no namespace.
SYSCTLS = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops"]
SYSCTLS += ["kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"]
# When the first process of these namespaces ends, so do all others, with their mounts and interfaces.
UNSHARE = "unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc"


def debian() -> Path:
    """Returns a folder with the files of Debian's packages. It installs none of them."""

    def unpack(to: Path) -> None:
        to.mkdir()
        run("apt-get", "download", *DEBIAN, cwd=to)
        for package in to.glob("*.deb"):
            run("dpkg", "-x", package, to)

    return cached("containerd", " ".join(DEBIAN), unpack)


def outside_state() -> dict[str, object]:
    """Returns what a kubelet, containerd or kube-proxy changes if it is not contained."""
    settings = [Path("/proc/sys", it) for it in [*SYSCTLS, "net/ipv4/ip_forward", "net/netfilter/nf_conntrack_max"]]
    folders = "/run", "/opt", "/etc", "/var/lib", "/var/log", "/usr/libexec"
    return {
        **{str(it): it.read_text() for it in settings if it.exists()},
        **{it: [name for name in sorted(os.listdir(it)) if is_of_kubernetes(name)] for it in folders},
        "mounts": [it for it in Path("/proc/mounts").read_text().splitlines() if is_of_kubernetes(it)],
        "cgroups": [str(it) for it in CGROUPS.glob("*/**/") if is_of_kubernetes(it.name) and SUBTREE not in str(it)],
    }


def is_of_kubernetes(name: str) -> bool:
    return any(word in name for word in ("kube", "container", "cni", "pods"))


@contextlib.contextmanager
def isolated() -> Iterator[list[str]]:
    """Gives the words before a command that is to run on the machine. It checks that nothing else has changed."""
    before = outside_state()
    own = dict(line.split(":")[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    own |= {"systemd": own["name=systemd"], "unified": own[""]}
    groups = {it: CGROUPS / it / own[it].lstrip("/") / f"{SUBTREE}.{os.getpid()}" for it in CONTROLLERS}
    try:
        for group in groups.values():
            group.mkdir()
        for file in "cpuset.cpus", "cpuset.mems":
            (groups["cpuset"] / file).write_text((groups["cpuset"].parent / file).read_text())
        # Otherwise the whole cluster would weigh as much as one process.
        (groups["cpu"] / "cpu.shares").write_text("8192")
        join = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups.values())
        # The last shell reaps the orphans.
        yield ["bash", "-ec", f'{join}exec {UNSHARE} "$@"', "bash", "bash", "-c", '"$@"; exit', "bash"]
    finally:
        for group in filter(Path.exists, groups.values()):
            until(f"{group} to go", lambda it=group: remove_cgroup(it), ignore=(OSError,))  # type: ignore[misc]
    expect("the state outside the machine", outside_state(), before)


def remove_cgroup(group: Path) -> bool:
    for folder, _, _ in os.walk(group, topdown=False):
        os.rmdir(folder)
    return True


def contain(home: Path) -> None:
    """Makes the shared parts of /proc, /sys and /var read-only or private, and lays out the pods' network."""
    # Of /proc/sys only `net` stays writable, which belongs to the namespace.
    for folder in "/proc/sys", "/proc/sys/net":
        run("mount", "--bind", folder, folder)
    run("mount", "-o", "remount,bind,ro", "/proc/sys")
    for name in SYSCTLS:
        copy = home / name.replace("/", ".")
        copy.write_text(Path("/proc/sys", name).read_text())
        run("mount", "--bind", copy, f"/proc/sys/{name}")
    # In the cgroup namespace, the new mounts show only the machine's subtree.
    run("umount", "--recursive", "--lazy", "/sys")
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "-t", "tmpfs", "tmpfs", CGROUPS)
    for name in CONTROLLERS:
        kind = {"unified": "cgroup2", "systemd": "cgroup -o none,name=systemd"}.get(name, f"cgroup -o {name}")
        run("mount", "--mkdir", "-t", *kind.split(), "cgroup", CGROUPS / name)
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for name in "lib", "log":
        (home / name).mkdir()
        run("mount", "--bind", home / name, f"/var/{name}")
    run("mount", "--make-rshared", "/")
    run("hostname", NAME)
    # A bridge would otherwise take the MAC address of a pod, which can leave.
    bridge = "link add cni0 type bridge", "link set cni0 address 02:00:00:00:00:01 promisc on up"
    routes = f"address add {ADDRESS}/24 dev cni0", "route add default dev cni0"
    run("ip", "-batch", "-", stdin="\n".join(["link set lo up", *bridge, *routes, ""]))
    for name in "ipv4/ip_forward", "bridge/bridge-nf-call-iptables":
        Path("/proc/sys/net", name).write_text("1")


def start_containerd(api: ControlPlane) -> None:
    home, files = api.case.home, debian()
    os.environ["PATH"] = f"{files}/usr/bin:{files}/usr/sbin:{os.environ['PATH']}"
    addresses = {"type": "host-local", "subnet": PODS, "gateway": ADDRESS}
    bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "ipam": addresses}
    (home / "cni").mkdir()
    (home / "cni/pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}))
    (home / "containerd.toml").write_text(f"""version = 2
        # It would create /opt/containerd.
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "pause:test"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{bin_dir = "{files}/usr/lib/cni", conf_dir = "{home}/cni"}}""")
    api.case.checks.append(api.case.spawn("containerd", ["containerd", "--config=containerd.toml"]).check_running)
    api.case.wait("containerd", Path("/run/containerd/containerd.sock").exists)


def start_kubelet(api: ControlPlane, labels: str) -> None:
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "address": ADDRESS,
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "cgroupDriver": "cgroupfs",
        "failSwapOn": False,
        "oomScoreAdj": 0,
        # The disk and the memory are those of the whole host.
        "evictionHard": dict.fromkeys(["memory.available", "nodefs.available", "imagefs.available"], "0%"),
        "imageGCHighThresholdPercent": 100,
        "makeIPTablesUtilChains": False,
        "volumePluginDir": "/var/lib/kubelet/volume-plugins",
        "clusterDomain": "cluster.local",
        "clusterDNS": [ADDRESS],
        "resolvConf": "",
        # A changed Secret would take a minute to reach its pods.
        "syncFrequency": "10s",
    }
    (api.case.home / "kubelet.json").write_text(json.dumps(config))
    flags = f"--config=kubelet.json --kubeconfig={api.config} --node-ip={ADDRESS} --node-labels={labels}"
    api.case.checks.append(api.case.spawn("kubelet", [conda(KUBELET) / "kubelet", *flags.split()]).check_running)
