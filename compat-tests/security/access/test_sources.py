"""Mistakes in files and variables, as `katomic config check` and a node's start report them."""

import json
import re
from pathlib import Path

from nodes import (
    ACLS,
    KEYS,
    MARKS,
    SECRET,
    Node,
    Site,
    is_served,
    sets,
)

pytestmark = MARKS
MISTAKES = [
    ("a.yaml", "redpanda:\n  admin:\n    address: a\n    port: 1\n    enable_sasl: true", "enable_sasl", "below admin"),
    ("a.yaml", "rpk:\n  tune_cpu: true\n  log_retention_ms: -1", "log_retention_ms", "below rpk"),
    ("a.yaml", "Redpanda: {superusers: [a]}", "superusers", "below Redpanda"),
    ("a.yaml", "redpanda: {kafka_api: [{address: a}], rpc_server: {port: 1}}", "kafka_api", "rpc_server"),
    ("a.yaml", "redpanda: {advertised_kafka_api: {address: a}}", "advertised_kafka_api", "`port`"),
    ("a.yaml", "enable_sasl: true\nenable_sasl: false\nnode_id: x", "enable_sasl is given twice", "node_id"),
    ("a.yaml", "enable_sasl: true\nredpanda: {enable_sasl: false}", "enable_sasl"),
    ("a.yaml", "log_retention_ms: 1\ndelete_retention_ms: 2", "log_retention_ms", "delete_retention_ms"),
    ("a.toml", '[set]\n"log.retention.ms" = "30d"\nlog_retention_ms = 1000', "log.retention.ms", "log_retention_ms"),
    ("a.toml", 'datadir = "x"\n[set]\nlog.retention.ms = "6M"\nnum.partitions = 0', "datadir", "6M", "num.partitions"),
]


class TestSources(Site):
    def check(self, line):
        report = json.loads(self.ok(f"config check {line} --json"))
        return {it["name"]: (it["value"], it["source"]) for it in report["settings"]}, report["ports"]

    def test_all_mistakes_of_a_file_are_named(self, subtests):
        for name, text, *parts in MISTAKES:
            (self.dir / name).write_text(text)
            with subtests.test(text=text):
                self.fails(f"config check --config {name}", *parts)
                self.fails(f"serve --config {name}", *parts)
        assert not (self.dir / "katomic-data").exists()

    def test_each_value_has_its_source_and_no_secret_is_shown(self):
        node = "redpanda: {rack: 010, developer_mode: false, delete_retention_ms: 5, retention_bytes: 1.5e+06}"
        (self.dir / "R.YAML").write_text(node + "\npandaproxy: {}")
        cluster = f"enable_sasl: true\nenable_sasl: true\naudit_enabled: true\ncloud_storage_secret_key: {SECRET}"
        (self.dir / ".bootstrap.yaml").write_text(cluster)
        self.variables.update(KATOMIC_NODE_ID="4", KATOMIC_SET="num.partitions=3")
        line = "redpanda start --smp 1 --config R.YAML --set redpanda.log_retention_ms=7 --admin-addr 127.0.0.1:1"
        values, ports = self.check(line)
        expected = {
            "rack": ("010", "R.YAML"),
            "log.retention.bytes": ("1500000", "R.YAML"),
            "auto.create.topics.enable": ("false", "developer_mode"),
            "authorizer.class.name": ("StandardAuthorizer", ".bootstrap.yaml"),
            "log.retention.ms": ("7", "--set redpanda.…"),
            "node_id": ("4", "KATOMIC_NODE_ID"),
            "num.partitions": ("3", "KATOMIC_SET"),
            "admin_addr": ("127.0.0.1:1", "--admin-addr"),
            "mode": ("dev", "default"),
        }
        assert {name: values[name] for name in expected} == expected
        assert [it["login"] for it in ports] == ["SCRAM-SHA-256,SCRAM-SHA-512", "none", "closed"]
        result = self.command(f"config check {line}")
        assert all(name in result.stderr for name in ("pandaproxy", "audit_enabled", "--smp")), result.stderr
        assert SECRET not in result.stdout + result.stderr
        self.fails(f"config check {line} --mode production", "audit_enabled")

    def test_properties_may_end_their_lines_with_cr(self):
        text = b"# comment\rlisteners=SASL_PLAINTEXT://localhost:1\rnum.partitions=1\rnum.partitions=2\r"
        (self.dir / "a.properties").write_bytes(text)
        assert "SCRAM" in self.check("--config a.properties")[1][0]["login"]
        assert "num.partitions" in self.command("config check --config a.properties").stderr

    def test_a_mounted_file_overrides_the_variables_of_the_small_image(self):
        dockerfile = (Path(__file__).parents[3] / "docker/Dockerfile").read_text()
        self.variables.update(re.findall(r"(KATOMIC_\w+)=(\S+)", dockerfile))
        assert self.check("")[0]["data_dir"] == ("/var/lib/katomic", "default of the image")
        for lines, expected in (
            (["listeners=SASL_PLAINTEXT://:9092", "sasl.enabled.mechanisms=SCRAM-SHA-512"], (False, "SCRAM-SHA-512")),
            (["listeners=SSL://:9092", "security.inter.broker.protocol=SSL", *KEYS], (True, "none")),
        ):
            (self.dir / "a.properties").write_text("\n".join([*lines, "log.dirs=mounted"]))
            values, ports = self.check("--config a.properties")
            assert (ports[0]["tls"], ports[0]["login"]) == expected
            assert values["data_dir"] == ("mounted", "a.properties")

    def test_redpandas_store_and_versions_of_tls_are_followed(self):
        entry = f"enabled: true, p12_file: node.p12, p12_password: {SECRET}"
        (self.dir / "a.yaml").write_text(f"redpanda: {{tls_min_version: v1.3, kafka_api_tls: [{{{entry}}}]}}")
        values, ports = self.check("--config a.yaml")
        assert (values["listener.name.default.ssl.enabled.protocols"][0], ports[0]["tls"]) == ("TLSv1.3", True)

    def test_a_variable_that_asks_for_a_protection_is_followed_or_stops_the_start(self):
        old, new = Node(self, 0).start().ready(), Node(self, 1)
        self.variables.update(KAFKA_AUTHORIZER_CLASS_NAME="StandardAuthorizer")
        self.variables.update(KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="default:SASL_PLAINTEXT")
        for _ in range(2):
            assert not is_served(new.start().ready().kafka)
        assert old.start().process.child.wait(60) == 2
        assert all(name in old.log() for name in self.variables if name.startswith("KAFKA_"))
        self.fails("config check --kafka-addr other://localhost:1", "listener.security.protocol.map")
        self.check(f"{old.places()} {sets([ACLS, 'listener.security.protocol.map=SASL_PLAINTEXT'])}")
        for choice in ("ignore", "follow"):
            self.variables["KATOMIC_KAFKA_VARIABLES"] = choice
            assert is_served(old.start().ready().kafka) == (choice == "ignore")
        self.variables = {"REDPANDA_ENABLE_SASL": "true"}
        self.fails("config check", "REDPANDA_ENABLE_SASL")
        self.variables = {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "A:PLAINTEXT,SSL:SSL", "KAFKA_NUM_PARTITIONS": "9"}
        self.fails("config check", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP")
        self.variables["KAFKA_LISTENERS"] = "A://localhost:1"
        assert self.check("")[0]["num.partitions"] == ("9", "KAFKA_…")

    def test_only_an_existing_node_asks_sasl_clients_for_the_certificates_of_all_listeners(self):
        Node(self).start().ready()
        line = f"--kafka-addr SSL://localhost:1,SASL_SSL://localhost:2 {sets([*KEYS, 'ssl.client.auth=required'])}"
        for folder, expected in {"data-0": [True, True], "new": [True, False]}.items():
            assert ["certificate" in it["login"] for it in self.check(f"{line} --data-dir {folder}")[1][:2]] == expected
        assert "listener.name.sasl_ssl.ssl.client.auth" in self.command(f"config check {line} --data-dir data-0").stderr
