"""Follows "Turn it on in a running cluster" of docs/reference/security.md, steps 2 to 5, under load."""

from harness import Case, Failure, addresses, attempt, expect, request, run, say, wire
from harness.certificates import RSA, issue
from load import PARTITIONS, TOPIC, Load, secured_client
from pytest import mark
from rolling_nodes import Cluster, Setup, plain_greeting, port

ADMIN, APP = ("admin", "admin-password"), ("app", "app-password")
PEER_TLS = {
    "ssl.keystore.location": "node.pem",
    "katomic.ssl.key.location": "node.key",
    "ssl.truststore.location": "ca.pem",
    "katomic.rpc.principals": "User:CN=katomic",
}
SECURED = {
    **PEER_TLS,
    "katomic.rpc.tls": "require",
    "authorizer.class.name": "StandardAuthorizer",
    "super.users": "User:admin",
}
AUDITED = {**SECURED, "listener.security.protocol.map": "plain:PLAINTEXT,secure:SASL_SSL", "katomic.acl.audit": "true"}
ENFORCED = {**SECURED, "listener.security.protocol.map": "secure:SASL_SSL", "katomic.admin.require.auth": "true"}
# The first byte of a TLS alert record.
TLS_ALERT = b"\x15"


class Rollout:
    def __init__(self, case: Case) -> None:
        self.binary, self.cluster, self.load, self.greeting = case.binary, Cluster(case), Load(), plain_greeting(case)
        self.plain, self.secure = self.cluster.bootstrap, addresses([*self.cluster.secure.values()])
        self.login: tuple[str, str] | None = None
        self.restarts = 0
        self.topics = [TOPIC]

    def start_open(self) -> None:
        self.cluster.start().settle()
        run(self.binary, "topic", "create", TOPIC, f"--partitions={PARTITIONS}", f"--bootstrap={self.plain}")
        self.load.start({"bootstrap.servers": self.plain})
        self.load.wait_for_progress()
        say("three open nodes are under load")

    def roll(self, what: str, setup: Setup) -> None:
        """Restarts the followers and then the leader, as docs/cluster.md says."""
        leader, followers = self.cluster.settle()
        for node in [*followers, leader]:
            expect(f"{what}: the exit code of node {node.id}", node.stop(), 0)
            self.cluster.start_with(node, setup)
            self.restarts += 1
            for follower in self.cluster.settle()[1]:
                name = f"restart-{self.restarts}-through-{follower.id}"
                at = self.cluster.secure[follower] if self.login else port(follower.kafka)
                code = wire.create_topic(at, name, self.login)
                expect(f"{what}: CreateTopics at follower {follower.id} after node {node.id}", code, 0)
                self.topics.append(name)
            self.load.wait_for_progress()
        say(f"{what}: {len(self.load.committed)} transactions committed, {len(self.load.failed)} failed")

    def peers_answer_plain(self) -> list[bool]:
        replies = [wire.reply_to(port(node.rpc), self.greeting) for node in self.cluster.nodes]
        return [reply[:1] not in (b"", TLS_ALERT) for reply in replies]

    def secure_peers(self) -> None:
        for mode in ("accept", "use"):
            self.roll(f"step 2, {mode}", Setup(settings={**PEER_TLS, "katomic.rpc.tls": mode}))
        # This shows that the later refusals are due to `require`.
        expect("peer ports that answer a plain greeting", self.peers_answer_plain(), [True] * 3)
        self.roll("step 2, require", Setup(settings={**PEER_TLS, "katomic.rpc.tls": "require"}))

    def denials_during_load(self) -> float:
        before = self.cluster.denials()
        self.load.wait_for_progress(40)
        return self.cluster.denials() - before

    def move_clients(self) -> None:
        audited = self.denials_during_load()
        if audited <= 0:
            raise Failure("katomic_acl_denials_total does not rise while anonymous clients work")
        for user, password in (ADMIN, APP):
            run(self.binary, "user", "create", user, f"--bootstrap={self.plain}", stdin=password + "\n")
        for right in (
            f"--operation=read,write --topic={TOPIC}",
            "--operation=read --group=app- --resource-pattern-type=prefixed",
            "--operation=write --transactional-id=app- --resource-pattern-type=prefixed",
        ):
            run(self.binary, "acl", "create", "--allow-principal=app", *right.split(), f"--bootstrap={self.plain}")
        self.login = ADMIN
        self.cluster.admin_login = ("--user", ADMIN[0], "--password", ADMIN[1])
        self.load.stop()
        self.load.start({"bootstrap.servers": self.secure, **secured_client(*APP)})
        self.load.wait_for_progress()
        expect("denials after the clients have moved", self.denials_during_load(), 0)
        say(f"step 4: {audited:.0f} denials in 40 transactions on the plain listener, none on the secured one")

    def check_closed(self) -> None:
        expect("denials since the last roll", self.cluster.denials(), 0)
        login = ("--tls-ca=ca.pem", f"--bootstrap={self.secure}", *self.cluster.admin_login)
        listed = run(self.binary, "topic", "list", *login).split()
        expect("created topics that are missing", [name for name in self.topics if name not in listed], [])
        expect("peer ports that answer a plain greeting", self.peers_answer_plain(), [False] * 3)
        for node, secure in self.cluster.secure.items():
            at = f"node {node.id}"
            expect(f"{at} answers Metadata after a login", wire.answers_metadata(secure, APP), True)
            expect(f"{at} answers Metadata without a login", wire.answers_metadata(secure, None), False)
            expect(f"{at}: CreateTopics by app", wire.create_topic(secure, "denied", APP), 29)
            expect(f"{at}: an admin request without a password", request(node.admin, "GET /v1/cluster/status")[0], 401)
        plain = attempt(self.binary, "topic", "list", f"--bootstrap={self.plain}")
        expect("the plain listeners refuse connections", "refused" in plain.stderr, True)
        say("refused: a client without a login, a plain peer, an admin request without a password")


@mark.stage("security-rollout")
@mark.full
@mark.needs("openssl")
def test_no_transaction_fails_and_each_is_read_once(case):
    issue(case.home, "node", "/CN=katomic", key=RSA)
    rollout = Rollout(case)
    case.callback(rollout.load.stop)
    rollout.start_open()
    rollout.secure_peers()
    rollout.roll("step 3", Setup(("plain", "secure"), AUDITED))
    rollout.move_clients()
    rollout.roll("step 5", Setup(("secure",), ENFORCED))
    rollout.check_closed()
    rollout.load.finish()
