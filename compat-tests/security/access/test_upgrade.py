"""Upgrades a cluster whose ACLs, superusers and peers use the subjects as Katomic 0.1 wrote them."""

from harness import until
from harness.certificates import issue
from harness.plugin import RELEASES
from nodes import ACLS, MUTUAL, Node, Site, by
from pytest import mark

SUBJECTS = {
    "chief": "/CN=chief/emailAddress=c@b.c",
    "allowed": "/CN=allowed/emailAddress=a@b.c",
    "denied": "/CN=denied/emailAddress=d@b.c",
    **{f"n{number}": f"/OU=nodes/CN=n{number}" for number in range(3)},
}
SETTINGS = [
    *MUTUAL,
    ACLS,
    "super.users=User:EMAIL=c@b.c,CN=chief",
    "ssl.principal.mapping.rules=RULE:^CN=.*,OU=(nodes)$/$1/,DEFAULT",
    "katomic.rpc.tls=require",
    "katomic.rpc.principals=self",
    # Followers then pass every request on, with its principal.
    "katomic.proxy=true",
]


@mark.stage("upgrade")
@mark.full
class TestUpgrade(Site):
    def start(self, node, program):
        node.program = [program]
        return node.start([*SETTINGS, f"ssl.keystore.location=n{node.id}-with-key.pem"], self.nodes)

    def check_clients(self, leader):
        transfer = f"cluster transfer --to {leader.id} --admin-addr {leader.admin}"
        until("the node leads", lambda: self.command(transfer).returncode == 0)
        for node in self.nodes:
            self.ok(f"acl list {by('chief', node)}")
            self.ok(f"topic produce own {by('allowed', node)}", "record")
            self.ok(f"topic produce shared {by('ann', node)}", "record")
            self.fails(f"topic produce shared {by('denied', node)}", "TopicAuthorizationFailed")
            self.fails(f"topic produce own {by('ann', node)}", "TopicAuthorizationFailed")

    # The first release has no security.
    @mark.parametrize("old", RELEASES[1:] or RELEASES, indirect=True)
    def test_allowed_clients_go_on_and_denied_ones_stay_out(self, old):
        for name, subject in SUBJECTS.items():
            issue(self.dir, name, subject)
        self.nodes = [Node(self, number) for number in range(3)]
        for node in [self.start(node, old) for node in self.nodes]:
            node.ready()
        chief = by("chief", self.nodes[0])
        self.ok(f"topic create own shared {chief}")
        self.ok(f"acl create --allow-principal EMAIL=a@b.c,CN=allowed --operation all --topic own {chief}")
        self.ok(f"acl create --allow-principal * --operation all --topic shared {chief}")
        self.ok(f"acl create --deny-principal EMAIL=d@b.c,CN=denied --operation write --topic shared {chief}")
        # The last restart is one at the new feature level.
        for node in [*self.nodes, self.nodes[0]]:
            self.start(node, self.case.binary).ready()
            for leader in self.nodes:
                self.check_clients(leader)
        assert self.ok(f"topic consume own {chief}").count("record") == 36
