"""Katomic or Apache Kafka, with the applications of six libraries, and what a fault can do to either."""

import functools
import os
import re
import signal
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from applications import FURTHER_LIBRARIES, LIBRARIES, PARTITIONS, Application, Feed, topics
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from harness import Case, Node, page, until
from harness.kafka import networked_kafka
from harness.network import SUBNET
from interposer import Interposer, endpoint, library_of
from sites import Site, hang_library

ALL_LIBRARIES = *LIBRARIES, *FURTHER_LIBRARIES
# The forms of the applications that wait for `Arena.release`.
HELD = "starting", "connected", "new-protocol-starting"
USER, PASSWORD, LOGIN_PORT = "app", "app-password", 9094
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
LOGIN_SETTINGS = "sasl.enabled.mechanisms=PLAIN", f"listener.name.secured.plain.sasl.jaas.config={JAAS}"
CLOSED = "katomic_connections_closed_total"


@dataclass(frozen=True)
class Setup:
    """With `logins`, each node has a second listener that needs one. `settings` are valid on both brokers."""

    nodes: int = 3
    relayed: bool = False
    logins: bool = False
    clients_log_in: bool = False
    acls: bool = False
    proxy: bool = False
    settings: Sequence[str] = ()
    libraries: Sequence[str] = ALL_LIBRARIES
    # Further applications: a library and a form.
    more: Sequence[tuple[str, str]] = ()

    def applications(self) -> list[tuple[str, str]]:
        return [*((it, form) for form in ("running", "starting") for it in self.libraries), *self.more]

    def topics(self) -> list[str]:
        return sorted({topic for library, form in self.applications() for topic in topics([library], [form])})

    def broker_settings(self) -> list[str]:
        authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        acls = [authorizer, "allow.everyone.if.no.acl.found=true"] if self.acls else []
        return [*self.settings, *acls, *(LOGIN_SETTINGS if self.logins else ())]


class Arena(Site):
    """One node leads everything. Nodes are given by their places, from 0. `addresses` need no login."""

    addresses: list[str]
    relay: Interposer

    def __init__(self, case: Case, setup: Setup) -> None:
        super().__init__(case, ())
        self.setup = setup
        # How many records the feed had written when the fault ended.
        self.fed_by_end = 0

    def secured(self, place: int) -> str:
        return f"{endpoint(self.addresses[place])[0]}:{LOGIN_PORT}"

    def dialled(self, place: int) -> str:
        return self.secured(place) if self.setup.clients_log_in else self.addresses[place]

    def create(self, new: list[NewTopic]) -> None:
        admin = AdminClient({"bootstrap.servers": ",".join(self.addresses), "log_level": 0})
        for creation in admin.create_topics(new, request_timeout=60).values():
            creation.result()

    def start_applications(self) -> None:
        dialled = [self.dialled(place) for place in range(self.setup.nodes)]
        if self.setup.relayed:
            self.relay = Interposer(self.clients, dialled)
        if self.setup.clients_log_in:
            self.prefix = ["env", f"COMPAT_SASL_USER={USER}", f"COMPAT_SASL_PASSWORD={PASSWORD}"]
        self.bootstrap, self.feed = self.entrance(dialled), Feed(self.case, ",".join(self.addresses))
        for library, form in self.setup.applications():
            self.applications.append(
                Application(self.clients, self.prefix, self.bootstrap, library, form, form in HELD)
            )
        self.case.wait("the applications to load", lambda: all(it.events("loaded") for it in self.applications))

    def entrance(self, dialled: list[str]) -> str:
        """The leader comes first, since most faults strike it, and some clients take the addresses in order."""
        first = self.leader()
        return ",".join(dialled[first:] + dialled[:first])

    def release(self) -> None:
        for application in self.applications:
            application.release()

    def spare(self, place: int) -> None:
        """Keeps the feed away from a node, so that only the libraries' connections are closed there."""
        self.feed.spared.add(self.addresses[place])

    def follower(self) -> int:
        return (self.leader() + 1) % self.setup.nodes

    def leader(self) -> int:
        raise NotImplementedError

    def kill(self, place: int) -> None:
        raise NotImplementedError

    def begin_counting(self) -> None:
        """Leaves out the closes so far."""

    def await_closes(self, *reasons: str) -> None:
        """Waits until a node has closed a connection for each reason. Kafka does not say."""


class KafkaArena(Arena):
    def __init__(self, case: Case, setup: Setup) -> None:
        super().__init__(case, setup)
        settings = [*setup.broker_settings(), "transaction.state.log.num.partitions=6"]
        if setup.logins:
            assert setup.nodes == 1, "the launcher gives all nodes the same settings"
            host = f"{SUBNET}.{len(self.network.hosts) + 1}"
            both = f"PLAINTEXT://{host}:19092,SECURED://{host}:{LOGIN_PORT}"
            settings += [f"listeners={both},CONTROLLER://{host}:20092", f"advertised.listeners={both}"]
            settings += [
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT"
            ]
        addresses, self.pids = networked_kafka(self.network, setup.nodes, settings)
        self.addresses, replicas = addresses.split(","), list(range(1, setup.nodes + 1))
        counts = dict.fromkeys(setup.topics(), PARTITIONS) | {"__consumer_offsets": 6, "__transaction_state": 6}
        self.create([NewTopic(name, count, replica_assignment=[replicas] * count) for name, count in counts.items()])

    def leader(self) -> int:
        """It is the one before the fault."""
        return 0

    def kill(self, place: int) -> None:
        os.kill(self.pids[place], signal.SIGKILL)


class KatomicArena(Arena):
    def __init__(self, case: Case, setup: Setup) -> None:
        super().__init__(case, setup)
        settings = [*setup.broker_settings(), *(["katomic.proxy=true"] if setup.proxy else [])]
        self.cluster = self.network.cluster(setup.nodes, settings, name="data")
        self.nodes, self.addresses = self.cluster.nodes, self.cluster.bootstrap.split(",")
        variables = {"LD_PRELOAD": str(hang_library(case)), "KATOMIC_LOG": "info,katomic::net=debug"}
        for place, node in enumerate(self.nodes):
            node.variables |= variables
            if setup.logins:
                node.listeners = f"open://{node.kafka},secured://{self.secured(place)}"
                node.settings += ["listener.security.protocol.map=open:PLAINTEXT,secured:SASL_PLAINTEXT"]
        self.cluster.start()
        self.create([NewTopic(name, PARTITIONS) for name in setup.topics()])
        # What a node had counted, and how long its log was, when the fault began.
        self.before: dict[Node, tuple[Counter[str], int]] = {}

    def entrance(self, dialled: list[str]) -> str:
        return dialled[self.follower()] if self.setup.proxy else super().entrance(dialled)

    def leader(self) -> int:
        def leading() -> list[int]:
            return [at for at, it in enumerate(self.nodes) if it.is_up and it.metric("katomic_raft_is_leader")]

        return self.case.wait("a leader", leading)[0]

    def kill(self, place: int) -> None:
        self.nodes[place].kill()

    def begin_counting(self) -> None:
        self.before = {it: (counted(it), len(it.process.output())) for it in self.nodes}

    def restart(self, place: int) -> None:
        node = self.nodes[place].launch()
        self.before[node] = Counter(), self.before[node][1]

    def closes(self) -> Counter[str]:
        """Returns by how much the counters of the running nodes have risen."""
        return sum((counted(it) - self.before[it][0] for it in self.nodes if it.is_up), Counter())

    def await_closes(self, *reasons: str) -> None:
        self.case.wait(f"closes for {', '.join(reasons)}", lambda: set(reasons) <= set(self.closes()), 0.5)

    def await_commits(self, groups: Sequence[str], records: int) -> None:
        """A consumer that has lost its coordinator for good still reads for a while."""
        admin = AdminClient({"bootstrap.servers": self.addresses[self.leader()], "log_level": 0})

        def has_committed(group: str) -> bool:
            offsets = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result()
            return bool(sum(it.offset for it in offsets.topic_partitions) > records)

        for group in groups:
            # librdkafka's admin client does not repeat a request whose connection was closed.
            probe = functools.partial(has_committed, group)
            until(f"{group} to commit", probe, self.case.patience, 0.2, ignore=(KafkaException,))

    def logged_closes(self) -> dict[str, Counter[str]]:
        """Returns for each reason how many connections of each library the logs name."""
        found: dict[str, Counter[str]] = defaultdict(Counter)
        for node in self.nodes:
            for line in node.process.output()[self.before[node][1] :].splitlines():
                if " connection closed " in line and (reason := re.search(r'reason="?(\w+)', line)):
                    client = re.search(r'client_id="?([^" ]*)', line)
                    found[reason[1]][library_of(client[1] if client else "") or "unnamed"] += 1
        return found


def counted(node: Node) -> Counter[str]:
    """It has every reason that the node knows."""
    series = re.findall(rf'^{CLOSED}{{.*reason="(\w+)".*}} (\d+)$', page(node.admin, "/metrics") or "", re.MULTILINE)
    return Counter({reason: int(count) for reason, count in series})


type Fault = Callable[[Arena], None] | Callable[[KatomicArena], None]
