"""Stands in for the kubelets: runs the scheduled pods' containers as processes, probes them, and reports their status.

It restarts no container, so that a test sees each exit. It enforces no resource limit or seccomp profile.
"""

import contextlib
import os
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from containers import Spec
from control_plane import NAMESPACE, ControlPlane, Object
from harness import run
from pod_spec import command_of, expand, secret, variables_of
from processes import Process, Processes

# A kubelet's probes verify no certificate.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


@dataclass
class Pod:
    metadata: Object
    spec: Object
    # The containers that have started, in order.
    started: list[Process] = field(default_factory=list)
    reported: object = None
    is_stopping: bool = False

    def containers(self) -> list[Object]:
        return self.spec.get("initContainers", []) + self.spec["containers"]

    def exit_code(self) -> int | None:
        assert (main := self.started[-1].main)
        return main.poll()

    def log(self) -> str:
        return "".join(process.log.read_text() for process in self.started)

    def passes(self, probe: str) -> bool:
        container = self.containers()[len(self.started) - 1]
        if probe not in container:
            return False
        get = container[probe]["httpGet"]
        port = next(it["containerPort"] for it in container["ports"] if it["name"] == get["port"])
        url = f"{get['scheme']}://{self.started[-1].address}:{port}{get['path']}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, context=UNVERIFIED, timeout=3):
            return True
        return False


@contextlib.contextmanager
def unless_done() -> Iterator[None]:
    """Ignores that an object has been deleted or created already."""
    try:
        yield
    except urllib.error.HTTPError as error:
        if error.code not in (404, 409):
            raise


class Kubelet:
    def __init__(self, api: ControlPlane, runtime: Processes) -> None:
        self.api, self.runtime, self.home = api, runtime, api.case.home
        self.pods: dict[str, Pod] = {}
        self.images: dict[str, tuple[Path, dict[str, str]]] = {}

    def add_image(self, name: str, binary: str, variables: dict[str, str]) -> None:
        files = self.home / f"image-{len(self.images)}"
        run("install", "-D", binary, files / "usr/bin/katomic")
        (files / "etc").mkdir()
        self.images[name] = files, variables

    def sync(self) -> None:
        for found in self.api.items("pods"):
            metadata, name = found["metadata"], found["metadata"]["name"]
            if "deletionTimestamp" in metadata:
                self.delete(name, metadata["uid"])
            elif "nodeName" in found["spec"]:
                pod = self.pods.get(name) or Pod(metadata, found["spec"])
                if not pod.started or (pod.exit_code() == 0 and len(pod.started) < len(pod.containers())):
                    pod.started.append(self.start(pod, pod.containers()[len(pod.started)]))
                self.pods[name] = pod
                self.report(pod)

    def delete(self, name: str, uid: str) -> None:
        if pod := self.pods.get(name):
            if not pod.is_stopping and (main := pod.started[-1].main):
                pod.is_stopping = True
                main.terminate()
            if pod.exit_code() is None:
                return
            for process in self.pods.pop(name).started:
                process.holder.kill()
        with unless_done():
            self.api.call("DELETE", f"pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def report(self, pod: Pod) -> None:
        if len(pod.started) < len(pod.containers()):
            return
        code, address = pod.exit_code(), pod.started[-1].address
        is_over = code is not None and pod.spec["restartPolicy"] == "Never"
        phase, is_ready = ("Failed" if code else "Succeeded") if is_over else "Running", pod.passes("readinessProbe")
        if pod.reported != (phase, is_ready):
            pod.reported = phase, is_ready
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": datetime.now(UTC).isoformat()}
            status = {"phase": phase, "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]}
            self.api.call("PATCH", f"pods/{pod.metadata['name']}/status", {"status": status})

    def start(self, pod: Pod, container: Object) -> Process:
        variables = variables_of(self.api, pod.metadata, container)
        mounts = [f"{self.home}/hosts-{NAMESPACE}:/etc/hosts"]
        for mount in container["volumeMounts"]:
            source = self.volume(pod, mount["name"]) / expand(mount.get("subPathExpr", ""), variables)
            mounts.append(f"{source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
        self.runtime.files, of_image = self.images[container["image"]]
        spec = Spec(
            f"{len(self.runtime.created):03}-{pod.metadata['name'][-40:]}-{container['name']}",
            entrypoint=command_of(container, variables),
            user="{runAsUser}:{runAsGroup}".format(**pod.spec["securityContext"]),
            environment=of_image | variables,
            volumes=mounts,
        )
        self.runtime.create(spec)
        process = self.runtime.created[-1]
        if container["securityContext"]["readOnlyRootFilesystem"]:
            run("mount", "--rbind", "-o", "ro", process.root, process.root)
        process.start()
        return process

    def volume(self, pod: Pod, name: str) -> Path:
        """As in Kubernetes, a volume belongs to root and the pod's fsGroup."""
        volume, folder = next(it for it in pod.spec["volumes"] if it["name"] == name), self.home / "volumes"
        if claim := volume.get("persistentVolumeClaim"):
            folder /= self.api.call("GET", f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
        else:
            folder /= f"{pod.metadata['uid']}-{name}"
            folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, pod.spec["securityContext"]["fsGroup"])
        folder.chmod(0o2775)
        files = secret(self.api, volume["secret"]["secretName"]) if "secret" in volume else {}
        if "configMap" in volume:
            files = self.api.call("GET", f"configmaps/{volume['configMap']['name']}")["data"]
        for file, text in files.items():
            (folder / file).write_text(text)
        return folder
