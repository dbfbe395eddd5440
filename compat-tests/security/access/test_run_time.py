"""Logins and superusers that change while a cluster runs, and rpk's commands for nodes."""

import json
import shlex

from harness import until
from nodes import (
    ACLS,
    MARKS,
    Node,
    Site,
    asks_metadata,
    connect,
    is_served,
)

pytestmark = MARKS
CHIEF = "-X user=chief -X pass=pw"


class TestRunTime(Site):
    def cluster(self, count, settings=()):
        nodes = [Node(self, number) for number in range(count)]
        self.variables.update(RPK_BROKERS=nodes[0].kafka, RPK_ADMIN_HOSTS=",".join(node.admin for node in nodes))
        return [node.ready() for node in [node.start(settings, nodes) for node in nodes]]

    def test_logins_are_turned_on_and_off_on_running_lagging_new_and_restored_nodes(self):
        backup = [f"katomic.store.url={self.dir}/store", "katomic.backup.retention.ms=1d"]
        first, second, lagging = nodes = self.cluster(3, backup)
        until("the level is raised", lambda: self.command("rpk cluster config set superusers [chief]").returncode == 0)
        self.ok("rpk security user create ann -p pw")
        self.ok("rpk security user create chief -p pw")
        lagging.stop()
        self.variables["RPK_ADMIN_HOSTS"] = first.admin
        with connect(first.kafka) as earlier:
            assert asks_metadata(earlier)
            self.ok("rpk cluster config set enable_sasl true")
            assert not asks_metadata(earlier)
        until("the other node has the change", lambda: not is_served(second.kafka))
        self.fails("rpk topic create t -X user=ann -X pass=pw", "TOPIC_AUTHORIZATION_FAILED")
        for change in ("enable_sasl false", "superusers [ann]"):
            self.fails(f"rpk cluster config set {change}", "superuser")
        self.ok(f"rpk cluster config set superusers [chief,ann] {CHIEF}")
        self.ok("rpk topic create t -X user=ann -X pass=pw")

        lagging.start(backup, nodes)
        new = Node(self, 3).start(backup, nodes)
        until("the new node waits", lambda: "katomic cluster add" in new.log())
        self.ok(f"cluster add {new.rpc} --admin-addr {first.admin}")
        leader = json.loads(first.ask("GET /v1/cluster/status")[1])["leader"]
        until("the backup is current", lambda: "katomic_backup_age_seconds 0\n" in nodes[leader].ask("GET /metrics")[1])
        self.ok("restore --from store --data-dir data-4 --node-id 4 --download-all")
        for node in (lagging, new, Node(self, 4).start()):
            assert not is_served(node.ready().kafka)
            self.ok(f"topic create on-{node.id} --bootstrap {node.kafka} {CHIEF}")

        self.ok(f"rpk cluster config set admin_api_require_auth true {CHIEF}")
        assert first.ask("GET /v1/brokers")[0] == 401
        self.fails(f"rpk cluster config set superusers [nobody] {CHIEF}", "no superuser could log in")
        self.ok(f"rpk cluster config set enable_sasl false {CHIEF}")
        until("all nodes are open", lambda: all(is_served(node.kafka) for node in (*nodes, new)))

    def test_no_change_weakens_a_nodes_own_settings(self):
        self.variables["RP_BOOTSTRAP_USER"] = "chief:pw"
        [node] = self.cluster(1, ["listener.security.protocol.map=SASL_PLAINTEXT", ACLS, "super.users=User:chief"])
        for change in ("enable_sasl false", "kafka_enable_authorization false"):
            self.fails(f"rpk cluster config set {change} {CHIEF}", "own settings")
        assert not is_served(node.kafka)

    def test_logins_are_not_turned_on_during_an_upgrade(self):
        self.cluster(1, ["katomic.feature.level.max=1"])
        self.fails("rpk cluster config set enable_sasl true", "feature level 2")

    def test_only_a_new_test_container_creates_users_without_a_login(self):
        (self.dir / "redpanda.yaml").write_text("redpanda: {superusers: [chief], enable_sasl: true}")
        self.variables["KATOMIC_MODE"] = "dev-container"
        old, new, explicit = Node(self, 0), Node(self, 1), "--mode dev-container"
        for node, mode, status in [(old, "", 401), (old, explicit, 401), (new, explicit, 200), (new, explicit, 200)]:
            node.launch(shlex.split(f"redpanda start {node.places()} --config redpanda.yaml {mode}")).ready()
            users = [json.dumps({"username": name, "password": "pw"}) for name in ("chief", "ann")]
            assert [node.ask("POST /v1/security/users", user)[0] for user in users][1] == status

    def test_rpk_changes_settings_lists_partitions_and_decommissions(self):
        nodes = self.cluster(3)
        self.ok("rpk topic create t")
        self.ok("rpk cluster config set log_retention_ms 60000")
        until(
            "all nodes have it",
            lambda: all('"log_retention_ms":60000' in it.ask("GET /v1/cluster_config")[1] for it in nodes),
        )
        self.ok("rpk cluster config export -f all.yaml")
        text = (self.dir / "all.yaml").read_text()
        (self.dir / "all.yaml").write_text(text.replace("log_retention_ms: 60000", "log_retention_ms: 70000"))
        self.ok("rpk cluster config import -f all.yaml")
        changed = "GET /v1/cluster_config?include_defaults=false"
        until("it is imported", lambda: json.loads(nodes[0].ask(changed)[1]) == {"log_retention_ms": 70000})
        until(
            "node 2 leads",
            lambda: self.command(f"cluster transfer --to 2 --admin-addr {nodes[0].admin}").returncode == 0,
        )
        assert "2,0,1" in self.ok(f"topic describe t --bootstrap {nodes[2].kafka}")
        assert "[0-0 1-0 2-0]" in self.ok("rpk cluster partitions list t")
        until("node 2 is drained", lambda: self.command("rpk cluster maintenance enable 2 --wait").returncode == 0)
        until("that is shown", lambda: " 2 true true " in " ".join(self.ok("rpk cluster maintenance status").split()))
        self.ok("rpk cluster maintenance disable 2")
        assert "is a member" in str(self.command("rpk redpanda admin brokers decommission-status 2"))
        until("node 2 leaves", lambda: self.command("rpk redpanda admin brokers decommission 2").returncode == 0)
        self.variables["RPK_ADMIN_HOSTS"] = nodes[0].admin
        assert "successfully" in self.ok("rpk redpanda admin brokers decommission-status 2")
        until("two are listed", lambda: self.ok("rpk redpanda admin brokers list").count("active") == 2)
        assert "no roles" in nodes[0].ask("GET /v1/security/roles")[1]
