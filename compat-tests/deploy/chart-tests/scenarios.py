"""The procedures of docs/kubernetes.md. test_pods.py runs each of them, and of disruptions.py, on a machine of its own.

usage: scenarios.py NAME BINARY [ARGUMENT]...
"""

import os
import re
import shlex
import signal
import ssl
import sys
from pathlib import Path

import disruptions
from control_plane import MANIFEST, NAMESPACE
from datacentre import MACHINE, OUTSIDE, ZONE_LABEL, ZONES, Datacentre
from harness import ROOT, Case, expect, run, until
from harness.certificates import issue
from harness.store import ACCESS_KEY, SECRET_KEY, Store
from images import load_katomic
from installation import Installation
from pod_spec import image_variables
from scrape import check_scrape

PASSWORD = "a:b $(POD) 'c\""
ADMIN = "sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin", f"sasl.password={PASSWORD}"
NODE_PORTS = "enabled=true", "type=NodePort", f"addresses={{{MACHINE}}}"


def membership(centre: Datacentre) -> None:
    """An open cluster, with Helm 3: outside access, a bad setting, more and fewer pods, and lost volumes."""
    it = Installation(centre, "shop-katomic", helm_version=3)
    it.upgrade()
    cluster, _ = it.identity()
    with it.writing():
        it.check_http("http")
        run(*it.command("settings.log.retention.mss=1"))
        it.await_log(2, "log.retention.mss")
        check = it.case.wait("the check", lambda: it.container(2, "initContainerStatuses")["lastState"])
        expect("the check's exit code", check["terminated"]["exitCode"], 2)
        expect("the node's container", it.container(2)["state"], {"waiting": {"reason": "PodInitializing"}})
        run(it.helm, "rollback", it.name)
        it.settle()

        # Pod 0 comes back empty while no node finds another, for longer than a first node would listen.
        centre.dns.kill()
        it.lose_volume(0)
        it.await_log(0, "waiting for the seeds")
        assert "founding" not in it.log(0)
        centre.start_dns()
        it.replace(0, node=0)

        it.upgrade("replicas=4", *(f"external.{value}" for value in (*NODE_PORTS, "allowAnonymous=true")))
        expect("the members", it.identity(), (cluster, [3, 1, 2, 4]))
        # This client is connected only to the node that leaves, and must go on while that still runs.
        it.katomic("cluster transfer --to 4")
        it.bootstrap[OUTSIDE] = f"{MACHINE}:31095"
        with it.writing(OUTSIDE):
            it.katomic("cluster remove 4")
            it.bootstrap[OUTSIDE] = f"{MACHINE}:31092"
        it.upgrade("replicas=3")
    expect("the members", it.identity(), (cluster, [3, 1, 2]))


def secured(centre: Datacentre) -> None:
    """The manual's example, until it is restored from S3 into a new release."""
    it, api, store = Installation(centre, "katomic"), centre.api, Store(centre.case)
    Path("values.yaml").write_text(re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.S)[0])
    api.secret("katomic-tls", api.certificate(it.name, "*.kafka.example.com"))
    # As from a file.
    api.secret("katomic-admin", {"password": f"{PASSWORD}\n"})
    api.secret("katomic-s3", {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY})
    endpoint = centre.open_to_pods(store.endpoint)
    values = "--values=values.yaml", f"store.url={store.url('chart')},store.endpoint={endpoint}"
    it.upgrade(*values, f"racks.enabled=true,racks.podLabel={ZONE_LABEL},monitoring.interval=2s")
    cluster, _ = it.identity()
    expect("the racks", [member["rack"] for member in it.status()["members"]], [ZONES[0]] * 3)
    it.katomic("user create app -p app-password")
    resources = "--topic orders- --group orders- --transactional-id orders- --resource-pattern-type prefixed"
    it.katomic(f"acl create --allow-principal app --operation all {resources}")
    it.security = ["security.protocol=SASL_SSL", "ssl.ca.location=ca.pem", "sasl.mechanism=SCRAM-SHA-256"]
    it.security += ["sasl.username=app", "sasl.password=app-password", f"client.rack={ZONES[0]}"]
    it.bootstrap[OUTSIDE] = ",".join(f"katomic-{index}.kafka.example.com:9094" for index in range(3))
    with it.writing(), it.writing(OUTSIDE):
        it.check_http("https", "-uapp:app-password")
        for path in "8081/subjects", "8082/topics", "9644/v1/brokers":
            url = f"https://katomic-0.katomic.{NAMESPACE}.svc:{path}"
            expect(url, [it.curl(url)[0], it.curl(url, f"-uadmin:{PASSWORD}")[0]], [401, 200])
        it.keeps_out_strangers("the connection was closed")
        check_scrape(api, it.name)
        renew_certificate(it)
        it.upgrade("settings.message.max.bytes=8388608")
        assert "8388608" in it.katomic("topic configs orders-0")
        it.lose_volume(1)
        it.replace(1, node=1)
    expect("the members", it.identity(), (cluster, [0, 3, 2]))
    it.refuses("restore.enabled=true", "would stop this cluster")
    restore(it, f"--from {store.url('chart')} --endpoint {endpoint}", *values, f"restore.flags={{--cluster={cluster}}}")


def renew_certificate(it: Installation) -> None:
    """The nodes take up the Secret's new content without a restart."""
    it.api.call("PATCH", "secrets/katomic-tls", {"stringData": it.api.certificate(it.name, "*.kafka.example.com")})
    wanted, pods = Path("node.pem").read_text(), [it.pod(index)["status"]["podIP"] for index in range(3)]
    it.case.wait("the new certificate", lambda: {ssl.get_server_certificate((pod, 9092)) for pod in pods} == {wanted})
    expect("the restarts", [it.container(index)["restartCount"] for index in range(3)], [0] * 3)


def spread(centre: Datacentre) -> None:
    """The scheduler gives each pod a zone of its own. Two machines have no kubelet, so their pods never start."""
    it = Installation(centre, "katomic")
    for zone in ZONES[1:]:
        labels = dict.fromkeys(["kubernetes.io/hostname", ZONE_LABEL], zone)
        status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "10"}}
        it.api.call("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": labels}, "status": status})
    run(*it.command(f"racks.enabled=true,racks.podLabel={ZONE_LABEL}"))

    def zones() -> list[str]:
        return sorted(pod["metadata"]["labels"].get(ZONE_LABEL, "") for pod in it.api.items("pods"))

    it.case.wait("a pod in each zone", lambda: zones() == ZONES)


def restore(it: Installation, source: str, *values: str) -> None:
    """Verifies the backup, loses the release with all its volumes, and gets every record back."""
    status = it.case.wait("a healthy cluster", it.status)
    # The last entry may be the backup's own report, which is uploaded only with a later one.
    it.katomic("topic create later")
    verify = f"backup verify {source} --to-index={status['committed']}"
    until("the backup to verify", lambda: it.katomic(verify), every=1, ignore=(AssertionError,))
    run(it.helm, "uninstall", it.name)
    it.api.kubectl("delete", "pvc", f"--selector=app.kubernetes.io/name={it.name}", "--timeout=2m")
    run(*it.command(*values, "restore.enabled=true", "--wait", "--wait-for-jobs"))
    it.upgrade("restore.enabled=false")
    assert it.identity()[0] != status["cluster_id"]
    with it.writing():
        it.katomic("backup resume")
    for topic in it.written:
        it.check_records(topic)


def growing(centre: Datacentre) -> None:
    """One open node with the longest name becomes three with TLS, client certificates and logins."""
    it, api = Installation(centre, "katomic-" + "x" * 42), centre.api
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    api.call("POST", "persistentvolumeclaims", {"metadata": {"name": "shared"}, "spec": claim})
    api.secret("tls", api.certificate(it.name, MACHINE))
    api.secret("admin", {"password": PASSWORD})
    values = "replicas=1,store.existingClaim=shared,backup.enabled=true"
    it.upgrade(values)
    with it.writing():
        it.check_http("http")
    restore(it, "--from /mnt/store", values)
    with it.writing():
        it.upgrade("replicas=3")
    before, tls = it.identity(), "tls.enabled=true,tls.existingSecret=tls"
    it.refuses(tls, "from off to require")
    it.upgrade(tls, "tls.peers=accept")
    it.security = ["security.protocol=SSL", "ssl.ca.location=ca.pem"]
    issue(Path(), "app", "/CN=app")
    it.security += ["ssl.certificate.location=app.pem", "ssl.key.location=app.key"]
    with it.writing():
        it.check_http("https")
        it.upgrade("tls.peers=use,tls.requireClientCertificate=true", *(f"external.{value}" for value in NODE_PORTS))
        it.bootstrap[OUTSIDE] = f"{MACHINE}:31092"
        it.check_records("orders-0", OUTSIDE)
        it.check_http("https", "--cert", "app-with-key.pem")
        expect("the status without a certificate", it.curl(f"https://{it.host}:8081/subjects")[0], 0)
        it.keeps_out_strangers("CertificateRequired")
    it.upgrade("tls.peers=require,auth.enabled=true,auth.existingSecret=admin")
    it.security += ["security.protocol=SASL_SSL", *ADMIN]
    it.check_records("orders-0")
    expect("the members", it.identity(), before)


def logins_without_tls(centre: Datacentre) -> None:
    """The password changes, a new pod joins by it, and logins and outside access are turned off again."""
    it, api = Installation(centre, "katomic"), centre.api
    api.secret("admin", {"password": "first"})
    logins = "auth.enabled=true,auth.existingSecret=admin,settings.katomic.unsecured.ports=rpc"
    it.upgrade(logins, "external.enabled=true,external.domain=kafka.example.com")
    it.katomic(f"user update admin -p {shlex.quote(PASSWORD)}")
    api.call("PATCH", "secrets/admin", {"stringData": {"password": PASSWORD}})
    api.kubectl("rollout", "restart", "statefulset/katomic")
    it.settle()
    it.security = ["security.protocol=SASL_PLAINTEXT", *ADMIN]
    with it.writing():
        it.lose_volume(0)
        it.replace(0, node=0)
    off = "listener.security.protocol.map=PLAINTEXT", "authorizer.class.name=", "katomic.admin.require.auth=false"
    it.upgrade("--reset-values", *(f"settings.{setting}" for setting in off))
    it.security = []
    it.check_records("orders-0")


def released(centre: Datacentre, commit: str, program: str) -> None:
    """A release's manifest and image give way to today's manifest, and that to the chart."""
    it, api = Installation(centre, "katomic"), centre.api
    manifest, dockerfile = (
        run("git", "show", f"{commit}:docker/{file}", cwd=ROOT) for file in (MANIFEST.name, "Dockerfile")
    )
    load_katomic("katomic:old", program, image_variables(dockerfile))

    def apply(text: str, tag: str) -> None:
        text = text.replace("katomic:latest", f"katomic:{tag}").replace("minReadySeconds: 30", "minReadySeconds: 1")
        text = re.sub(r"""cpu: ["']?1["']?""", "cpu: 200m", text)
        api.kubectl("apply", "-f-", stdin=text)
        it.settle()

    apply(manifest, "old")
    cluster, _ = it.identity()
    it.bootstrap[NAMESPACE] = "katomic-clients:9092"
    with it.writing(NAMESPACE):
        # The machines may still have the old image as `latest`.
        for tag in "old", "latest":
            apply(MANIFEST.read_text(), tag)
            expect("the members", it.identity(), (cluster, [0, 1, 2]))
    it.check_records("orders-0")
    with it.writing():
        it.lose_volume(0)
        it.replace(0, node=0)
        api.kubectl("scale", "statefulset/katomic", "--replicas=4")
        it.settle()
        it.upgrade("--take-ownership", "--force-conflicts", "replicas=4")
    expect("the members", it.identity(), (cluster, [3, 1, 2, 4]))


if __name__ == "__main__":
    # The containers' user must be able to read what this process lays out.
    os.umask(0o022)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Case(sys.argv[2], Path.cwd()) as case:
        case.patience = 180
        (vars(disruptions) | globals())[sys.argv[1]](Datacentre(case), *sys.argv[3:])
