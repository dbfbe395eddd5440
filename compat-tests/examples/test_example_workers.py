"""Runs the fan-out workers of docs/examples unchanged, through crashes and refusals."""

import random
import re
import signal
import time

from confluent_kafka import Producer
from example_shop import ACLS, Shop, deny, program
from harness import Cluster, Node
from harness.kafka import Kafka
from pytest import mark, param

GATE = [mark.stage("examples", kills=2), mark.gate, mark.profile("debug"), mark.budget(60)]
MORE = [mark.stage("examples-all", kills=(2, 1)), mark.extended, mark.needs("java", "go", "make")]
TRANSACTIONAL = "python", "java", "go", "rust"
WORKERS = *TRANSACTIONAL, "plain"
# By name: the commands that cause it, and how the clients word it.
REFUSALS = {
    "compacted": (["topic create shipments -c cleanup.policy=compact"], "invalid.?record"),
    "large": (["topic create shipments -c max.message.bytes=70"], "too.?large"),
    "write": (deny("write", "--topic shipments"), "topic.?authorization"),
    "read": (deny("read", "--topic orders"), "topic.?authorization"),
    "group": (deny("read", "--group shipping"), "group.?authorization"),
    "id": (deny("write", "--transactional-id shipping-1"), "transactional.?id.?authorization"),
}


def extended(*values):
    return [param(value, marks=MORE) for value in values]


@mark.parametrize(
    "mode", [param("python", marks=GATE), *extended("java", "go", "rust", "ordered", "deduplicated", "fused")]
)
def test_two_instances_store_every_output_through_kills_of_the_leader_and_a_worker(case, mode, size):
    fused = ["outbox.fused.enabled=true", "outbox.fused.flush.ms=30000"] if mode == "fused" else []
    cluster = Cluster(case, 3, ["num.partitions=4", *fused])
    shop = Shop(case, mode if mode in TRANSACTIONAL else "plain", cluster.bootstrap)
    cluster.start()
    if mode == "deduplicated":
        cluster.cli("topic", "create", "invoices", "shipments", "-c", "katomic.dedupe.header=id")
    first = shop.start()
    with shop.feeding():
        shop.await_progress(first)
        shop.await_progress(second := shop.start("shipping-2"))
        for _ in range(size.kills):
            cluster.leader().kill()
            cluster.start()
            shop.await_progress(first)
            shop.kill(first)
            shop.await_progress(first := shop.start())
            shop.await_progress(second)
    shop.check_outputs(once=mode not in ("ordered", "fused"))
    assert any(node.metric("katomic_outbox_fused_commits_total") for node in cluster.nodes) == bool(fused)


@mark.parametrize("broker", extended("katomic", "kafka"))
@mark.parametrize("workers", [TRANSACTIONAL, ["plain"]], ids=["transactional", "plain"])
def test_workers_share_a_group_through_kills_of_the_only_node_and_of_each_worker(case, broker, workers):
    commands = {worker: program(worker) for worker in workers}
    settings = ["num.partitions=4", "auto.create.topics.enable=true"]
    cluster = (Kafka if broker == "kafka" else Cluster)(case, 1, settings)
    shop = Shop(case, "python", cluster.bootstrap)
    cluster.start()
    running = {name: shop.start(name, command) for name, command in commands.items()}
    with shop.feeding(every=0.05):
        for process in running.values():
            shop.await_progress(process)
        if broker == "kafka":
            cluster.script("kill")
        else:
            cluster.kill()
        cluster.start()
        for name, process in running.items():
            shop.await_progress(process)
            shop.kill(process)
            shop.await_progress(shop.start(name, commands[name]))
    shop.check_outputs(once="plain" not in workers)


@mark.parametrize("worker", extended(*TRANSACTIONAL))
def test_a_frozen_leader_costs_a_worker_less_than_the_clients_default_timeouts(case, worker):
    cluster = Cluster(case)
    shop = Shop(case, worker, cluster.bootstrap)
    shop.client |= {"socket.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 1000}
    cluster.start()
    process = shop.start()
    with shop.feeding():
        shop.await_progress(process)
        (frozen := cluster.leader()).process.child.send_signal(signal.SIGSTOP)
        began = time.monotonic()
        for _ in range(2):
            shop.await_progress(process)
        # franz-go also sends some of its requests for metadata to the frozen node.
        assert time.monotonic() - began < (45 if worker == "go" else 30)
        frozen.process.child.send_signal(signal.SIGCONT)
    shop.check_outputs()


@mark.parametrize("worker", extended(*WORKERS))
@mark.parametrize(("limit", "count", "length"), [(1048588, 1, 1_020_000), (262144, 100, 5000)], ids=["large", "many"])
def test_what_the_topics_accept_goes_through(case, worker, limit, count, length):
    node = Node(case).start()
    node.cli("topic", "create", "invoices", "shipments", "-c", f"max.message.bytes={limit}")
    shop = Shop(case, worker, node.kafka)
    shop.sent = [(b"%d" % number, random.randbytes(length)) for number in range(count)]
    producer = Producer({**shop.client, "message.max.bytes": 1_030_000})
    for key, value in shop.sent:
        producer.produce("orders", value, key)
    producer.flush()
    shop.start()
    shop.check_outputs()


@mark.parametrize("worker", extended(*TRANSACTIONAL))
def test_a_worker_goes_on_after_its_transactional_id_has_expired(case, worker):
    node = Node(case, ["transactional.id.expiration.ms=1000"]).start()
    shop = Shop(case, worker, node.kafka)
    shop.start()
    for _ in range(3):
        shop.feed()
        shop.check_outputs()
        case.wait("the id to expire", lambda: "shipping-1" not in node.cli("txn", "list"), 0.5)


@mark.parametrize("worker", extended("go"))
def test_a_worker_waits_while_every_node_refuses_connections(case, worker):
    """After the kill of a node, it depends on chance whether franz-go gives up. At its start, it always would."""
    node = Node(case)
    shop = Shop(case, worker, node.kafka)
    process = shop.start()
    case.wait("six refused connections", lambda: len(process.lines("connection refused")) >= 6)
    node.start()
    shop.feed()
    shop.check_outputs()


@mark.parametrize(
    ("worker", "refusal"),
    [
        param(worker, refusal, marks=GATE if worker in ("python", "plain") and refusal == "compacted" else MORE)
        for worker in WORKERS
        for refusal in REFUSALS
        if (worker, refusal) != ("plain", "id")
    ],
)
def test_a_refused_worker_commits_nothing_and_says_why(case, worker, refusal):
    node, (commands, reason) = Node(case, ACLS).start(), REFUSALS[refusal]
    shop = Shop(case, worker, node.kafka)
    for command in commands:
        node.cli(*command.split())
    shop.feed()
    assert re.search(reason, shop.last_words(shop.start()), re.IGNORECASE)
    assert shop.committed() == 0
    assert worker == "plain" or not shop.read("invoices")
    if refusal == "compacted":
        node.cli("topic", "alter-config", "shipments", "--set", "cleanup.policy=delete")
        shop.start()
        shop.check_outputs(once=worker != "plain")


@mark.parametrize("missing", extended("orders", "shipments"))
def test_a_topic_that_nobody_creates_is_named(case, missing):
    """The workers run side by side, because librdkafka waits 30 s for a topic."""
    nodes = {worker: Node(case, ["auto.create.topics.enable=false"], name=f"node-{worker}") for worker in WORKERS}
    started = {}
    for worker, node in nodes.items():
        node.start().cli("topic", "create", *{"orders", "invoices", "shipments"} - {missing})
        shop = Shop(case, worker, node.kafka)
        if missing != "orders":
            shop.feed()
        started[shop] = shop.start()
        case.checks.remove(started[shop].check_running)
    reason = re.compile(f"(?=.*{missing}).*unknown.?topic", re.IGNORECASE)
    for shop, process in started.items():
        case.wait(f"{shop.worker} to name the topic", lambda it=process: any(map(reason.match, it.lines(missing))))
        if missing == "orders":
            nodes[shop.worker].cli("topic", "create", "orders")
            shop.feed()
            shop.check_outputs()
        else:
            assert shop.committed() == 0
        process.kill()


@mark.parametrize("worker", extended(*WORKERS))
def test_a_second_instance_with_the_same_name_stops_the_first(case, worker):
    shop = Shop(case, worker, Node(case).start().kafka)
    first = shop.start()
    with shop.feeding():
        shop.await_progress(first)
        first.child.send_signal(signal.SIGSTOP)
        shop.await_progress(shop.start())
        first.child.send_signal(signal.SIGCONT)
        assert re.search("fenced|epoch", shop.last_words(first), re.IGNORECASE)
    shop.check_outputs(once=worker != "plain")
