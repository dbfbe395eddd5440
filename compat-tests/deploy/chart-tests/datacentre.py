"""A Kubernetes cluster in this process's namespaces, with the real controllers, scheduler and kube-proxy.

It stands in for what a provider adds: machines, volumes, load balancers and DNS. Each namespace, and the outside, has a
hosts file with the names that it can resolve.
"""

import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane
from harness import HOST, Case, run
from kubelet import Kubelet, unless_done
from pod_spec import image_variables
from processes import SUBNET, Processes, publish

APPS, OUTSIDE = "apps", "outside"
MACHINE = "machines.example"
ZONES = ["zone-a", "zone-b", "zone-c"]
ZONE_LABEL = "topology.kubernetes.io/zone"
CONTROLLERS = "statefulset,job,endpointslice,disruption,garbagecollector,persistentvolume-binder,pvc-protection"
# With these zeros it leaves the machine's own limits alone.
PROXY = f"""--proxy-mode=nftables --hostname-override={ZONES[0]} --masquerade-all --conntrack-max-per-core=0
    --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 --oom-score-adj=0"""


class Datacentre:
    def __init__(self, case: Case) -> None:
        runtime = Processes(case.home, case.home)
        run("ip", "route", "add", "default", "dev", "br0")
        self.case, self.api = case, ControlPlane(case)
        self.kubelet = Kubelet(self.api, runtime)
        self.kubelet.add_image("katomic:latest", case.binary, image_variables())
        for zone in ZONES:
            labels = dict.fromkeys(["kubernetes.io/hostname", ZONE_LABEL], zone)
            addresses = [{"type": "InternalIP", "address": f"{SUBNET}.1"}]
            status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "10"}, "addresses": addresses}
            self.api.call("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": labels}, "status": status})
        common = f"--kubeconfig={self.api.config} --leader-elect=false --secure-port=0"
        self.api.spawn("kube-controller-manager", f"{common} --controllers={CONTROLLERS}")
        self.api.spawn("kube-scheduler", common)
        self.api.spawn("kube-proxy", f"--kubeconfig={self.api.config} {PROXY}")
        Path("nsswitch.conf").write_text("hosts: files\n")
        run("mount", "--bind", "nsswitch.conf", "/etc/nsswitch.conf")
        # The pods whose names do not resolve.
        self.hidden: set[str] = set()
        self.ended = threading.Event()
        loop = case.enter_context(ThreadPoolExecutor()).submit(self.keep_running)
        case.callback(self.ended.set)
        case.checks.append(lambda: loop.result() if loop.done() else None)

    def keep_running(self) -> None:
        while not self.ended.wait(0.3):
            self.provide_volumes()
            self.publish_names()
            self.kubelet.sync()

    def provide_volumes(self) -> None:
        for claim in self.api.items("persistentvolumeclaims"):
            if "volumeName" not in (wanted := claim["spec"]):
                owner = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
                spec = {"capacity": wanted["resources"]["requests"], "accessModes": wanted["accessModes"]}
                spec |= {"claimRef": owner, "hostPath": {"path": f"{self.case.home}/volumes/{owner['uid']}"}}
                volume = {"metadata": {"name": owner["uid"]}, "spec": spec}
                with unless_done():
                    self.api.call("POST", "/api/v1/persistentvolumes", volume)

    def publish_names(self) -> None:
        inner, outer = {}, {MACHINE: f"{SUBNET}.1"}
        for service in self.api.items("services"):
            name, address = service["metadata"]["name"], service["spec"]["clusterIP"]
            if address != "None":
                inner[name] = address
            if service["spec"]["type"] == "LoadBalancer":
                address = f"203.0.113.{address.rpartition('.')[2]}"
                outer[service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]] = address
                if not service["status"]["loadBalancer"]:
                    status = {"loadBalancer": {"ingress": [{"ip": address}]}}
                    self.api.call("PATCH", f"services/{name}/status", {"status": status})
        for part in self.api.items("endpointslices", "discovery.k8s.io"):
            for it in part["endpoints"] or []:
                if "hostname" in it and it["conditions"]["ready"] and it["hostname"] not in self.hidden:
                    name = f"{it['hostname']}.{part['metadata']['labels']['kubernetes.io/service-name']}"
                    inner[name] = it["addresses"][0]
        qualified = {f"{name}.{NAMESPACE}.svc": address for name, address in inner.items()}
        for place, names in (NAMESPACE, inner | qualified), (APPS, qualified), (OUTSIDE, outer):
            text = "".join(f"{address} {name}\n" for name, address in names.items())
            # The file is mounted, so it cannot be replaced. A reader must not find it empty.
            with open(os.open(f"hosts-{place}", os.O_WRONLY | os.O_CREAT), "w") as file:
                file.write(text.ljust(4096, "\n"))

    def seen_from(self, place: str) -> list[str]:
        """Returns the beginning of a command that resolves only the names of that place."""
        return ["unshare", "--mount", "sh", "-ec", f'mount --bind hosts-{place} /etc/hosts; exec "$@"', "sh"]

    def open_to_pods(self, url: str) -> str:
        """Returns the URL at which pods reach a server on loopback."""
        port = int(url.rpartition(":")[2])
        listener = socket.create_server((f"{SUBNET}.1", port))
        threading.Thread(target=publish, args=(listener, (HOST, port)), daemon=True).start()
        return url.replace(HOST, f"{SUBNET}.1")
