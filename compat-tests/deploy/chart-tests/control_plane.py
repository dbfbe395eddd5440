"""Kubernetes' API server and etcd on loopback, with kubectl and Helm for them."""

import json
import os
import secrets
import ssl
import urllib.request
from pathlib import Path
from typing import Any

from harness import HOST, ROOT, Case, attempt, run
from harness.certificates import issue
from harness.tools import conda

Object = dict[str, Any]
CHART, MANIFEST = ROOT / "docker/chart", ROOT / "docker/kubernetes.yaml"
KUBERNETES = "kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16"
HELMS = {3: "kubernetes-helm=3.15.1", 4: "kubernetes-helm=4.2.0"}
OPERATOR = "github.com/prometheus-operator/prometheus-operator@v0.85.0"
NAMESPACE = "streaming"
# The gate is on by default from 1.35. The Services' range is one for documentation.
SERVER = f"""--bind-address={HOST} --advertise-address={HOST} --endpoint-reconciler-type=none --token-auth-file=tokens
    --authorization-mode=RBAC --tls-cert-file=api.pem --tls-private-key-file=api.key --service-account-issuer=test
    --service-account-key-file=api.pem --service-account-signing-key-file=api.key
    --service-cluster-ip-range=198.51.100.0/24 --feature-gates=PodTopologyLabelsAdmission=true
    --kubelet-preferred-address-types=InternalIP
    --disable-admission-plugins=ServiceAccount,TaintNodesByCondition"""


def helm(version: int = 4) -> Path:
    return conda(HELMS[version]) / "helm"


def operator_module() -> Path:
    return Path(json.loads(run("go", "mod", "download", "-json", OPERATOR))["Dir"])


class ControlPlane:
    """Later processes get its KUBECONFIG, whose namespace enforces the `restricted` policy."""

    def __init__(self, case: Case) -> None:
        self.case, self.programs, self.token = case, conda(*KUBERNETES), secrets.token_hex()
        clients, peers, port = case.ports(3)
        etcd, self.url, self.config = f"http://{HOST}:{clients}", f"https://{HOST}:{port}", case.home / "kubeconfig"
        issue(case.home, "api", "/CN=api")
        self.tls = ssl.create_default_context(cafile=case.home / "ca.pem")
        (case.home / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        parts = {
            "cluster": {"server": self.url, "certificate-authority": str(case.home / "ca.pem")},
            "user": {"token": self.token},
            "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE},
        }
        lists = {f"{kind}s": [{"name": "test", kind: part}] for kind, part in parts.items()}
        self.config.touch(0o600)
        self.config.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "test", **lists}))
        # Helm's variables could name another server.
        for name in [name for name in os.environ if name.startswith("HELM_")]:
            del os.environ[name]
        os.environ |= {"KUBECONFIG": str(self.config), "KUBECACHEDIR": str(case.home / "kubecache")}
        urls = f"--listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls=http://{HOST}:{peers}"
        self.spawn("etcd", f"{urls} --unsafe-no-fsync")
        self.spawn("kube-apiserver", f"{SERVER} --secure-port={port} --etcd-servers={etcd}")
        case.wait("the API server", lambda: attempt(self.programs / "kubectl", "get", "--raw=/readyz").stdout, 1)
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        definitions = operator_module() / "example/prometheus-operator-crd"
        for kind in "podmonitors", "prometheusrules":
            self.kubectl("create", "-f", definitions / f"monitoring.coreos.com_{kind}.yaml")
        self.kubectl("wait", "--for=condition=Established", "crd", "--all")

    def spawn(self, program: str, flags: str) -> None:
        self.case.checks.append(self.case.spawn(program, [self.programs / program, *flags.split()]).check_running)

    def kubectl(self, *words: object, stdin: str = "") -> str:
        return run(self.programs / "kubectl", "--warnings-as-errors", *words, stdin=stdin)

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Is much cheaper than kubectl. A relative path names core objects of the namespace."""
        path = path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
            return json.load(response)

    def items(self, kind: str, group: str = "") -> list[Object]:
        return self.call("GET", f"/apis/{group}/v1/namespaces/{NAMESPACE}/{kind}" if group else kind)["items"]

    def secret(self, name: str, data: dict[str, str]) -> None:
        self.call("POST", "secrets", {"metadata": {"name": name}, "stringData": data})

    def certificate(self, name: str, *hosts: str) -> dict[str, str]:
        """Returns the content of a Secret for the StatefulSet `name`, with the names that the manual asks for."""
        names = [f"*.{name}.{NAMESPACE}.svc", f"{name}-clients.{NAMESPACE}.svc", *hosts]
        issue(self.case.home, "node", "/CN=katomic", "subjectAltName=DNS:" + ",DNS:".join(names))
        files = {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "ca.pem"}
        return {key: (self.case.home / file).read_text() for key, file in files.items()}
