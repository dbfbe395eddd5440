"""A Kubernetes cluster of one machine, with the real controllers, scheduler, kubelet, kube-proxy and CoreDNS.

It stands in for what a provider adds: volumes, load balancers, and the DNS names of the outside.
"""

import contextlib
import os
import socket
import threading
import urllib.error
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import images
import machine
from control_plane import ControlPlane
from harness import HOST, Case, Process, attempt, run
from harness.tools import conda
from pod_spec import image_variables
from processes import publish

APPS, OUTSIDE = "apps", "outside"
MACHINE = "machines.example"
ZONES = ["zone-a", "zone-b", "zone-c"]
ZONE_LABEL = "topology.kubernetes.io/zone"
CONTROLLERS = "statefulset,job,endpointslice,disruption,garbagecollector,persistentvolume-binder,pvc-protection"
# With these zeros it leaves the host's own limits alone.
PROXY = """--proxy-mode=nftables --masquerade-all --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0
    --conntrack-tcp-timeout-close-wait=0 --oom-score-adj=0"""
# There is no upstream server.
COREFILE = """cluster.local {{
  bind {address}
  kubernetes cluster.local {{
    kubeconfig {kubeconfig} test
    ttl {seconds}
  }}
  cache 30
}}
. {{
  bind {address}
  template ANY ANY {{
    rcode NXDOMAIN
  }}
}}
"""


@contextlib.contextmanager
def unless_done() -> Iterator[None]:
    """Ignores that an object has been deleted or created already."""
    try:
        yield
    except urllib.error.HTTPError as error:
        if error.code not in (404, 409):
            raise


class Datacentre:
    dns: Process

    def __init__(self, case: Case) -> None:
        machine.contain(case.home)
        self.case, self.api = case, ControlPlane(case)
        machine.start_containerd(self.api)
        images.load_pause()
        images.load_katomic("katomic:latest", case.binary, image_variables())
        common = f"--kubeconfig={self.api.config} --leader-elect=false --secure-port=0"
        plugins = "--flex-volume-plugin-dir=/var/lib/kubelet/volume-plugins"
        self.api.spawn("kube-controller-manager", f"{common} {plugins} --controllers={CONTROLLERS}")
        self.api.spawn("kube-scheduler", common)
        machine.start_kubelet(self.api, f"{ZONE_LABEL}={ZONES[0]}")
        self.api.spawn("kube-proxy", f"--kubeconfig={self.api.config} {PROXY}")
        self.start_dns()
        # If it is set, each new volume is a tmpfs of this size.
        self.volume_size = ""
        self.ended = threading.Event()
        Path("pod-logs").mkdir()
        loop = case.enter_context(ThreadPoolExecutor()).submit(self.keep_running)
        case.callback(self.ended.set)
        case.checks.append(lambda: loop.result() if loop.done() else None)
        ready = self.api.programs / "kubectl", "wait", "--for=condition=Ready", f"node/{machine.NAME}"
        case.wait("the kubelet", lambda: attempt(*ready).returncode == 0, 1)

    def start_dns(self, seconds: int = 30) -> None:
        """Answers and denials last `seconds`. kubeadm sets 30, and CoreDNS's own default is 5."""
        config = COREFILE.format(address=machine.ADDRESS, kubeconfig=self.api.config, seconds=seconds)
        Path("Corefile").write_text(config)
        self.dns = self.case.spawn("coredns", [conda(machine.COREDNS) / "coredns", "-conf=Corefile"])
        look_up = *self.seen_from(APPS), "getent", "ahostsv4", "kubernetes.default.svc"
        self.case.wait("CoreDNS", lambda: attempt(*look_up).stdout)

    def keep_running(self) -> None:
        while not self.ended.wait(0.3):
            self.provide_volumes()
            self.provide_load_balancers()
            self.keep_logs()

    def provide_volumes(self) -> None:
        """The kubelet applies `fsGroup` to a `local` volume. Each begins as a new ext4 disk does."""
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        for claim in self.api.items("persistentvolumeclaims"):
            owner, wanted = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}, claim["spec"]
            if not (folder := self.case.home / "volumes" / owner["uid"]).exists():
                folder.mkdir(parents=True)
                if self.volume_size:
                    run("mount", "-t", "tmpfs", "-o", f"size={self.volume_size},mode=755", "tmpfs", folder)
                (folder / "lost+found").mkdir(0o700)
                spec = {"capacity": wanted["resources"]["requests"], "accessModes": wanted["accessModes"]}
                spec |= {"claimRef": owner, "local": {"path": str(folder)}}
                spec |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}}}
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": owner["uid"]}, "spec": spec})

    def volume_of(self, pod: str) -> Path:
        claim = self.api.call("GET", f"persistentvolumeclaims/data-{pod}")
        return self.case.home / "volumes" / claim["metadata"]["uid"]

    def provide_load_balancers(self) -> None:
        names = {MACHINE: machine.ADDRESS}
        for service in self.api.items("services"):
            if service["spec"]["type"] == "LoadBalancer":
                address = f"203.0.113.{service['spec']['clusterIP'].rpartition('.')[2]}"
                names[service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]] = address
                if not service["status"]["loadBalancer"]:
                    status = {"loadBalancer": {"ingress": [{"ip": address}]}}
                    with unless_done():
                        self.api.call("PATCH", f"services/{service['metadata']['name']}/status", {"status": status})
        # The file is mounted, so it cannot be replaced. A reader must not find it empty.
        with open(os.open("outside-hosts", os.O_WRONLY | os.O_CREAT), "w") as file:
            file.write("".join(f"{address} {name}\n" for name, address in names.items()).ljust(4096, "\n"))

    def keep_logs(self) -> None:
        """The kubelet deletes them with their pod."""
        with contextlib.suppress(FileNotFoundError):
            for log in Path("log/pods").glob("*/*/*.log"):
                if not (kept := Path("pod-logs", "_".join(log.parts[2:])[-200:])).exists():
                    os.link(log, kept)

    def logged(self, text: str) -> list[str]:
        """Searches the logs of all containers that have ever run."""
        return [line for log in Path("pod-logs").iterdir() for line in log.read_text().splitlines() if text in line]

    def seen_from(self, place: str) -> list[str]:
        """Returns the beginning of a command that resolves names as a pod in that namespace does, or as the outside."""
        search = f"search {place}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
        Path(f"resolv-{place}").write_text(f"nameserver {machine.ADDRESS}\n{'' if place == OUTSIDE else search}")
        mounts = f"mount --bind resolv-{place} /etc/resolv.conf"
        mounts += "; mount --bind outside-hosts /etc/hosts" if place == OUTSIDE else ""
        return ["unshare", "--mount", "sh", "-ec", f'{mounts}; exec "$@"', "sh"]

    def give_next(self, address: str) -> None:
        """The allocator gives the next pod the first free address after the one in this file."""
        network, _, number = address.rpartition(".")
        Path("lib/cni/networks/pods/last_reserved_ip.0").write_text(f"{network}.{int(number) - 1}")

    def open_to_pods(self, url: str) -> str:
        """Returns the URL at which pods reach a server on loopback."""
        port = int(url.rpartition(":")[2])
        listener = socket.create_server((machine.ADDRESS, port))
        threading.Thread(target=publish, args=(listener, (HOST, port)), daemon=True).start()
        return url.replace(HOST, machine.ADDRESS)
