"""Renders the chart with Helm. Kubernetes' API server and `config check` judge the result; no node starts."""

import json
import os
import re
import tempfile
import tomllib
from pathlib import Path
from unittest import mock

import pytest
from control_plane import CHART, HELMS, MANIFEST, NAMESPACE, ControlPlane, helm
from harness import HOST, ROOT, Case, attempt, run
from pod_spec import command_of, expand, image_variables, secret, variables_of
from pytest import mark

pytestmark = [
    mark.stage(
        "chart",
        update="no",
        shows="Kubernetes admits the chart, and the manifest is current. --size update=yes regenerates it.",
    ),
    mark.extended,
    mark.needs("micromamba", "go", "openssl"),
]
HEADER = """# Three nodes without TLS or logins (docs/kubernetes.md): kubectl apply -f docker/kubernetes.yaml
# Generated from docker/chart by: scripts/test.sh --only chart --size update=yes
"""
TLS, AUTH = "tls.enabled=true,tls.existingSecret=tls", "auth.enabled=true,auth.existingSecret=admin"
EXTERNAL = "external.enabled=true,external.allowAnonymous=true"
S3 = f"store.url=s3://bucket,store.endpoint=https://{HOST}:1"
BUCKET = f"{S3},store.existingSecret=s3"
CLOUD, KEYS = "storage.tiered.config.cloud_storage", "storage.tiered.credentialsSecretRef"
AZURE = f"{CLOUD}_azure_container=box,{CLOUD}_azure_storage_account=shop,{CLOUD}_api_endpoint={HOST}:1"
SECRET_KEY = f"{KEYS}.secretKey.name=s3,{KEYS}.secretKey.key=AWS_SECRET_ACCESS_KEY"
BOTH_KEYS = f"{SECRET_KEY},{KEYS}.accessKey.name=s3,{KEYS}.accessKey.key=AWS_ACCESS_KEY_ID"
MUTUAL = f"{TLS},tls.requireClientCertificate=true"


def template(values="", file="", release="katomic", version=4, chart=CHART):
    flags = "--kube-version=1.35.0", "--namespace", NAMESPACE, "--values=-", f"--set={values}"
    return attempt(helm(version), "template", release, chart, *flags, stdin=file)


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    with mock.patch.dict(os.environ, no_proxy="*"), Case("", tmp_path_factory.mktemp("chart")) as case:
        api = ControlPlane(case)
        files = api.certificate("katomic")
        api.secret("tls", files)
        api.secret("no-authority", {key: files[key] for key in ("tls.crt", "tls.key")})
        api.secret("other-key", files | {"tls.key": (case.home / "api.key").read_text()})
        api.secret("admin", {"password": "secret", "empty": ""})
        api.secret("s3", {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"})
        api.secret("katomic-azure", {"AZURE_STORAGE_ACCOUNT": "shop", "AZURE_STORAGE_KEY": "a2V5", "key": "a2V5"})
        yield api


def admitted(api, rendered):
    """Returns the objects by kind. A field that Kubernetes does not know fails, as does a breach of the policy."""
    assert rendered.returncode == 0, rendered.stderr
    lines = api.kubectl("create", "--dry-run=server", "-f-", '-ojsonpath={@}{"\\n"}', stdin=rendered.stdout)
    return {it["kind"]: it for it in map(json.loads, lines.splitlines())}


def check(api, binary, objects):
    """Runs the init container of pod 1, with folders in place of its mounts."""
    pod, root = objects["StatefulSet"]["spec"]["template"]["spec"], Path(tempfile.mkdtemp(dir=api.case.home))
    (container,), (node,) = pod["initContainers"], pod["containers"]
    assert container["args"][2:] == node["args"][1:] and container["env"] == node["env"]
    name, labels = objects["StatefulSet"]["metadata"]["name"], {"topology.kubernetes.io/zone": "b"}
    variables = variables_of(api, {"name": f"{name}-1", "namespace": NAMESPACE, "labels": labels}, container)
    line = json.dumps([command_of(container, variables)[1:], image_variables() | variables])
    secrets = {it["name"]: secret(api, it["secret"]["secretName"]) for it in pod["volumes"] if "secret" in it}
    for mount in (it for it in container["volumeMounts"] if it["name"] != "scratch"):
        path = root / mount["name"]
        line = line.replace(mount["mountPath"], str(path))
        if "subPathExpr" in mount:
            path.write_text(objects["ConfigMap"]["data"][expand(mount["subPathExpr"], variables)])
        else:
            path.mkdir()
        for file, text in secrets.get(mount["name"], {}).items():
            (path / file).write_text(text)
    words, variables = json.loads(line)
    return attempt(binary, *words, "--json", env=variables)


def in_effect(done):
    """Returns the settings, and each port's protection."""
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    ports = {it["port"]: "TLS, " * it["tls"] + it["login"] for it in found["ports"]}
    return {it["name"]: it["value"] for it in found["settings"]} | ports


def test_the_manifest_is_current(size):
    lines = run(helm(), "template", "katomic", CHART).splitlines(keepends=True)
    text = HEADER + "".join(line for line in lines[1:] if line.strip() and not line.startswith("# Source:"))
    if size.update == "yes":
        MANIFEST.write_text(text)
    assert MANIFEST.read_text() == text, "generate it with --size update=yes"


@mark.parametrize("version", HELMS)
def test_the_package_has_the_crates_version_and_works_as_a_dependency(version, tmp_path):
    number = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
    assert f"\nversion: {number}\nappVersion: {number}\n" in (CHART / "Chart.yaml").read_text()
    run(helm(version), "lint", "--strict", CHART)
    run(helm(version), "package", CHART, "-d", tmp_path / "charts")
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    done = template("global.a=1,katomic.enabled=true,katomic.monitoring.alerts=true", version=version, chart=tmp_path)
    assert "alert: KatomicNodeDown" in done.stdout, done.stderr


def test_the_wait_between_pods_names_the_oldest_kubernetes_that_has_it():
    """Before 1.34, the controller ignores minReadySeconds in an update of parallel pods. The chart still installs."""
    (comment,) = re.findall(r"((?:#.*\n)+)minReadySeconds:", run(helm(), "show", "values", CHART))
    assert "Kubernetes 1.34" in comment
    rendered = run(helm(), "template", "katomic", CHART, "--kube-version=1.33.0")
    assert "podManagementPolicy: Parallel" in rendered and "/v1/status/ready?in_sync=true" in rendered


SCRAM, INSIDE = "SCRAM-SHA-256,SCRAM-SHA-512", f"internal://katomic-1.katomic.{NAMESPACE}.svc:9092"
ADVERTISED = "advertise_kafka_addr"
WORKING = {
    "": {ADVERTISED: INSIDE, "node_id": "", "mode": "production", "schema-registry": "none"},
    "schemaRegistry.enabled=false,httpProxy.port=8081": {"schema-registry": None, "http-proxy": "none"},
    TLS: {"kafka internal": "TLS, none", "http-proxy": "TLS, none", "rpc": "TLS, certificate"},
    f"{TLS},schemaRegistry.enabled=false,httpProxy.enabled=false": {"admin": "TLS, none", "http-proxy": None},
    f"{MUTUAL},{EXTERNAL},external.domain=a.example": {
        **dict.fromkeys(["kafka internal", "kafka external", "schema-registry", "http-proxy"], "TLS, certificate"),
        "admin": "TLS, password",
        ADVERTISED: f"{INSIDE},external://katomic-1.a.example:9094",
    },
    f"{TLS},{AUTH},auth.superusers={{ann,User:bo}}": {
        **dict.fromkeys(["admin", "schema-registry", "http-proxy"], "TLS, password"),
        "kafka internal": f"TLS, {SCRAM}",
        "super.users": "User:admin;User:ann;User:bo",
    },
    f"{AUTH},settings.katomic.unsecured.ports=rpc": {"kafka internal": SCRAM, "http-proxy": "password"},
    f"{EXTERNAL},external.addresses={{a,b,c}},external.port=443": {ADVERTISED: f"{INSIDE},external://b:443"},
    f"{EXTERNAL},external.addresses={{[::1]}},external.type=NodePort": {ADVERTISED: f"{INSIDE},external://[::1]:31093"},
    "racks.enabled=true,storage.storageClass=-,resources=null,settings=null": {"rack": "b"},
    f"{BUCKET},backup.enabled=true,backup.retention=-1,restore.enabled=true": {"katomic.backup.retention.ms": "-1"},
    f"{BUCKET},store.url=gs://bucket/a": {"katomic.store.url": "gs://bucket/a"},
    f"{S3},store.url=az://box,store.existingSecret=katomic-azure": {"katomic.store.url": "az://box"},
    f"{CLOUD}_bucket=b,{CLOUD}_api_endpoint={HOST}:1,{CLOUD}_credentials_source=config_file,{BOTH_KEYS}": {
        "katomic.store.url": "s3://b"
    },
    f"{CLOUD}_enabled=false,{CLOUD}_bucket=,{CLOUD}_credentials_source=config_file,{CLOUD}_cache_size=5Gi": {
        "katomic.store.cache.bytes": str(5 << 30)
    },
    "store.existingClaim=shared,settings.remote.log.storage.system.enable=true,replicas=1": {
        "remote.log.storage.system.enable": "true"
    },
}


@mark.parametrize("values", WORKING)
def test_values_take_effect(api, binary, values):
    found = in_effect(check(api, binary, admitted(api, template(values))))
    assert {name: found.get(name) for name in WORKING[values]} == WORKING[values]


@mark.parametrize("version", HELMS)
def test_the_manuals_values_for_azure_reach_the_nodes_and_the_restore(api, binary, version):
    file = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/reference/kubernetes.md").read_text(), re.S)[0]
    server = f"{CLOUD}_api_endpoint={HOST}/a,{CLOUD}_api_endpoint_port=1,{CLOUD}_disable_tls=true,{CLOUD}_region=b"
    objects = admitted(api, template(f"{server},restore.enabled=true", file, version=version))
    found = in_effect(check(api, binary, objects))
    assert (found["katomic.store.url"], found["remote.log.storage.system.enable"]) == ("az://my-container", "true")
    (restore,) = objects["Job"]["spec"]["template"]["spec"]["containers"]
    assert variables_of(api, {}, restore) == {"AZURE_STORAGE_KEY": "a2V5"}
    assert restore["args"][2:] == [
        "--azure-storage-account=myaccount",
        "--credentials-source=environment",
        f"--endpoint=http://{HOST}:1/a",
        "--from=az://my-container",
    ]


IDENTITIES = {
    "gcp_instance_metadata": f"{CLOUD}_bucket=b",
    "azure_vm_instance_metadata": f"{AZURE},{CLOUD}_azure_managed_identity_id=id",
    "azure_aks_oidc_federation": AZURE,
}


@mark.parametrize("source", IDENTITIES)
def test_the_nodes_and_the_restore_get_the_same_identity(api, source):
    """Nothing is run with these values, because they name a cloud's token service."""
    objects = admitted(api, template(f"{IDENTITIES[source]},{CLOUD}_credentials_source={source},restore.enabled=true"))
    for kind, start, dot in ("StatefulSet", "--set=katomic.store.", "."), ("Job", "--", "-"):
        pod = objects[kind]["spec"]["template"]
        flags = pod["spec"]["containers"][0]["args"]
        assert f"{start}credentials{dot}source={source}" in flags
        assert (start + "azure.managed.identity.id=id".replace(".", dot) in flags) == ("_vm_" in source)
        assert (pod["metadata"]["labels"].get("azure.workload.identity/use") == "true") == ("_aks_" in source)


TYPED = r"""
image: {repository: "registry.example:5000/katomic", tag: 20300131}
imagePullSecrets: [{name: pull}]
backup: {enabled: yes, retention: 604800000}
settings:
  log.retention.ms: 2592000000
  log.retention.bytes: 9223372036854775807
  log.cleaner.min.cleanable.ratio: 0.25
  log.cleanup.policy: [compact, delete]
  auto_create_topics_enabled: on
  katomic: {registry.authorization: false}
  group.initial.rebalance.delay.ms: 0
  message.max.bytes: "8MiB"
  num.partitions:
auth: {username: "o'\"b\" \\ $(POD) $$ #é {{ x }}"}
extraEnv: [{name: A, value: 10000000}, {name: B, value: false}, {name: KATOMIC_SET, value: num.partitions=7}]
podLabels: {team: 12345678, injected: false}
podAnnotations: {prometheus.io/scrape: false, note: "a: b\nc"}
nodeSelector: {fast: true}
tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 6000000}]
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {}}]}}
podSecurityContext: {runAsUser: 1000680000}
resources: {requests: {cpu: 0.5}, limits: {memory: 4000000000}}
extraVolumes: [{name: link, secret: {secretName: tls}}]
extraVolumeMounts: [{name: link, mountPath: /etc/link}]
"""
UNDERSTOOD = {
    "katomic.backup.retention.ms": "604800000",
    "log.retention.ms": "2592000000",
    "log.retention.bytes": "9223372036854775807",
    "log.cleaner.min.cleanable.ratio": "0.25",
    "log.cleanup.policy": "compact,delete",
    "auto.create.topics.enable": "true",
    "katomic.registry.authorization": "false",
    "group.initial.rebalance.delay.ms": "0",
    "message.max.bytes": "8388608",
    "num.partitions": "7",
    "super.users": 'User:o\'"b" \\ $(POD) $$ #é {{ x }}',
}


@mark.parametrize("version", HELMS)
def test_values_arrive_as_they_were_typed(api, binary, version):
    objects = admitted(api, template(f"{TLS},{AUTH},{BUCKET}", TYPED, version=version))
    assert in_effect(check(api, binary, objects)).items() >= UNDERSTOOD.items()
    pod = objects["StatefulSet"]["spec"]["template"]
    assert pod["metadata"]["labels"].items() >= {("team", "12345678"), ("injected", "false")}
    assert pod["metadata"]["annotations"].items() >= {("prometheus.io/scrape", "false"), ("note", "a: b\nc")}
    assert pod["spec"]["containers"][0]["image"] == "registry.example:5000/katomic:20300131"
    assert [it["value"] for it in pod["spec"]["containers"][0]["env"][-3:-1]] == ["10000000", "false"]


def test_a_pod_without_the_racks_label_warns(api, binary):
    assert "has no --rack" in check(api, binary, admitted(api, template("racks.enabled=true,racks.podLabel=a"))).stderr


def test_every_release_name_gives_valid_names_of_its_own(api):
    releases, selectors = ["true", "1.2", "1-2", "a" * 42, "a" * 53, "a" * 52 + "b"], set()
    values = f"{EXTERNAL},external.domain=a,{BUCKET},restore.enabled=true,monitoring.podMonitor=true,replicas=11"
    for release in releases:
        found = admitted(api, template(values, release=release))["StatefulSet"]
        # Its controller appends a hash, and uses that as a label.
        assert len(found["metadata"]["name"]) <= 52
        selectors.add(str(found["spec"]["selector"]))
    assert len(selectors) == len(releases)


OWN, ALL = [{"podSelector": {"matchLabels": {"app.kubernetes.io/name": "katomic"}}}], [{"namespaceSelector": {}}]
OFFICE, RANGES = [{"ipBlock": {"cidr": "192.0.2.0/24"}}], "external.loadBalancerSourceRanges={192.0.2.0/24}"
POLICIES = [
    ({}, "", [([{"podSelector": {}}], [8081, 8082, 9092])]),
    ({"clients": []}, f"{TLS},{AUTH},external.enabled=true,external.domain=a", [(None, [9094])]),
    ({"clients": [], "external": OFFICE}, f"{EXTERNAL},external.domain=a,{RANGES}", [(OFFICE, [9094])]),
    ({"clients": ALL, "admin": ALL}, "httpProxy.enabled=false", [(ALL, [8081, 9092]), (ALL, [9644])]),
]


@mark.parametrize(("policy", "values", "rules"), POLICIES)
def test_the_network_policy_opens_only_what_is_named(api, policy, values, rules):
    objects = admitted(api, template(values, json.dumps({"networkPolicy": {"enabled": True, **policy}})))
    own, *others = objects["NetworkPolicy"]["spec"]["ingress"]
    assert own == {"from": OWN}
    assert [(it.get("from"), sorted(port["port"] for port in it["ports"])) for it in others] == rules


def test_the_external_services_keep_the_addresses_that_the_policy_names():
    policy = json.dumps({"networkPolicy": {"enabled": True, "external": OFFICE}})
    done = template(f"{EXTERNAL},external.domain=a", policy)
    assert done.stdout.count("externalTrafficPolicy: Local") == 3, done.stderr


def test_the_restored_claim_is_marked_to_stay_for_helm_and_argo_cd(api):
    claim = admitted(api, template(f"{BUCKET},restore.enabled=true"))["PersistentVolumeClaim"]
    assert claim["metadata"]["annotations"] == {
        "helm.sh/resource-policy": "keep",
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    }


# As for --set, or as in a file.
REFUSED = {
    "replicaCount=3": "replicaCount",
    "tls.enable=true": "enable",
    "resources.limit.memory=1Gi": "limit",
    "networkPolicy: {enabled: true, clients: [{namespaceSelector: {matchLabel: {a: b}}}]}": "matchLabel",
    "tls: {enabled: 'false'}": "boolean",
    "image: {tag: 1.10}": "tag",
    "image.repository=katomic:1": "repository",
    "replicas=0": "replicas",
    "storage.size=50GB": "size",
    "store.url=/tmp/backup": "url",
    "tls.enabled=true": "needs tls.existingSecret",
    "tls.existingSecret=tls": "no effect without tls.enabled",
    f"{TLS},auth.enabled=true": "needs auth.existingSecret",
    AUTH: "anyone could act as a node",
    f"{AUTH},{TLS},tls.peers=use": "anyone could act as a node",
    "external.enabled=true,external.domain=a": "needs auth.enabled",
    EXTERNAL: "either external.domain or",
    f"{EXTERNAL},external.addresses={{a}}": "each of the 3 pods",
    f"{EXTERNAL},external.addresses={{a,b,a}}": "another host",
    f"{EXTERNAL},external.type=NodePort,external.loadBalancerSourceRanges={{192.0.2.0/24}}": "does not protect",
    f"{EXTERNAL},external.domain=a,networkPolicy.enabled=true,{RANGES}": "networkPolicy.external",
    f"{EXTERNAL},external.domain=a,networkPolicy.enabled=true,external.type=NodePort": "networkPolicy.external",
    f"{MUTUAL},external.enabled=true,external.domain=a,networkPolicy.enabled=true,{RANGES}": "networkPolicy.external",
    "networkPolicy: {enabled: true, external: [{podSelector: {}}]}": "without external.enabled",
    "networkPolicy: {external: [{podSelector: {}}]}": "without networkPolicy.enabled",
    "httpProxy.port=9644": "must differ",
    "networkPolicy.enabled=true,monitoring.podMonitor=true": "networkPolicy.admin",
    "backup.enabled=true": "needs store.url or",
    "restore.flags={--cluster=a}": "without restore.enabled",
    f"{BUCKET},backup.enabled=true,backup.retention=0": "turns the backup off",
    f"{BUCKET},store.existingClaim=a": "only one of",
    "store.url=s3://bucket": "either store.existingSecret or",
    AZURE: "credentialsSecretRef and config",
    f"{AZURE},{SECRET_KEY},store.credentialsSource=azure_aks_oidc_federation": "needs either",
    f"{AZURE},{CLOUD}_azure_shared_key=a2V5": "would show in the pods' arguments",
    f"{AZURE},{BOTH_KEYS}": "Azure has no accessKey",
    f"{AZURE},{SECRET_KEY},store.endpoint=a": "only one of store.endpoint",
    f"{BUCKET},{BOTH_KEYS}": "only one of store.existingSecret",
    f"{CLOUD}_azure_storage_account=shop": "a bucket or container",
    "storage.tiered.mountType=hostPath": "mountType",
    "store.region=a": "need store.url",
    "racks.enabled=true,racks.topologyKey=rack": "racks.podLabel",
    "podLabels: {app.kubernetes.io/name: a}": "selects the pods",
    "extraEnv: [{name: KATOMIC_SEEDS, value: a}]": "the chart decides",
    "settings.log.dirs=/tmp": "use storage",
    f"{TLS},settings.ssl.client.auth=required": "use tls.requireClientCertificate",
    f"{TLS},{AUTH},settings.super.users=User:a": "other values set",
    "settings: {num.partitions: 1, num: {partitions: 2}}": "twice",
    "settings: {log.retention.ms: 9007199254740993}": "in quotes",
}


@mark.parametrize("values", REFUSED)
def test_helm_refuses(values):
    done = template(file=values) if ": " in values else template(values)
    assert done.returncode == 1 and REFUSED[values] in done.stderr.partition("Error:")[2], done.stderr


CANNOT_START = {
    "settings.log.retention.mss=1": "log.retention.mss",
    "settings.log.retention.ms=soon": "log.retention.ms",
    "settings.remote.log.storage.system.enable=true": "katomic.store.url",
    "settings.authorizer.class.name=StandardAuthorizer": "katomic.unsecured.ports",
    f"{TLS},tls.existingSecret=no-authority": "ca.crt",
    f"{TLS},tls.existingSecret=other-key": "key",
    f"{TLS},settings.katomic.rpc.principals=User:CN=other": "own certificate",
    f"{TLS},{AUTH},auth.passwordKey=empty": "RP_BOOTSTRAP_USER",
    f"{BUCKET},backup.enabled=true,backup.retention=6M": "katomic.backup.retention.ms",
    f"{BUCKET},backup.enabled=true,store.existingSecret=admin": "AWS_ACCESS_KEY_ID",
    f"{BUCKET},backup.enabled=true,settings.katomic.store.trust.file=/missing.pem": "missing.pem",
    f"{S3},store.credentialsSource=sts,backup.enabled=true": "AWS_",
    "extraEnv[0].name=KATOMIC_LOG,extraEnv[0].value=katomic=loud": "loud",
}


@mark.parametrize("values", CANNOT_START)
def test_the_init_container_refuses(api, binary, values):
    done = check(api, binary, admitted(api, template(values)))
    assert done.returncode == 2 and CANNOT_START[values] in done.stderr, done.stderr
