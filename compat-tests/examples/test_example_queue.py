"""Runs the queue worker of docs/examples unchanged, through crashes and refusals."""

from example_shop import ACLS, Shop, deny
from harness import HTTP, Cluster, Node
from pytest import mark, param

GATE = [mark.stage("examples"), mark.gate, mark.profile("debug")]
MORE = [mark.stage("examples-all"), mark.extended]
EARLIEST = "group config mailers share.auto.offset.reset=earliest"
ATOMIC, MAIL = f"{EARLIEST} katomic.share.acks=atomic", "topic create mail"
LAG = r"katomic_share_lag\{.*\}"


def prepare(case, *commands):
    node = Node(case, [HTTP, *ACLS, "listener.name.http-proxy.katomic.http.login=false"]).start()
    for command in commands:
        node.cli(*command.split())
    return node, Shop(case, "queue", node.kafka, node.http)


@mark.stage("examples")
@mark.gate
@mark.profile("debug")
def test_two_instances_store_each_mail_once_through_kills_of_the_leader_and_a_worker(case):
    cluster = Cluster(case, 3, [HTTP]).start()
    for command in ATOMIC, f"{MAIL} jobs":
        cluster.cli(*command.split())
    shop = Shop(case, "queue", cluster.bootstrap, f"{cluster.leader().http},{cluster.follower().http}")
    first, second = shop.start(), shop.start()
    with shop.feeding(every=0.05):
        shop.await_progress(first)
        cluster.leader().kill()
        shop.await_progress(first)
        shop.kill(first)
        shop.await_progress(second)
    shop.check_mail()


@mark.parametrize("commands", [param([], marks=MORE, id="unknown"), param([EARLIEST], marks=GATE, id="default")])
def test_a_group_that_is_not_atomic_keeps_its_jobs_until_the_named_command_has_run(case, commands):
    node, shop = prepare(case, MAIL, *commands)
    shop.feed()
    _, command = shop.last_words(shop.start()).split("Run: katomic ")
    assert not shop.read("mail")
    node.cli(*command.split())
    shop.start()
    shop.check_mail()


@mark.stage("examples-all")
@mark.extended
def test_a_worker_waits_for_its_topic_and_stops_when_its_group_is_no_longer_atomic(case):
    node, shop = prepare(case, ATOMIC, MAIL)
    worker = shop.start()
    case.wait("the worker to join", lambda: node.metric(r"katomic_share_members\{.*\}"))
    shop.feed()
    shop.check_mail()
    node.cli("group", "config", "mailers", "katomic.share.acks=client")
    shop.feed()
    assert "katomic.share.acks=atomic" in shop.last_words(worker)
    node.cli(*ATOMIC.split())
    shop.start()
    shop.check_mail()


@mark.stage("examples-all")
@mark.extended
@mark.parametrize(
    ("commands", "reason"),
    [
        ([], "UNKNOWN_TOPIC_OR_PARTITION"),
        ([MAIL, *deny("write", "--topic mail")], "TOPIC_AUTHORIZATION_FAILED"),
        ([MAIL, *deny("read", "--topic jobs")], "TOPIC_AUTHORIZATION_FAILED"),
        ([MAIL, *deny("read", "--group mailers")], "Group authorization failed"),
        ([MAIL, *deny("describe", "--group mailers")], "GROUP_AUTHORIZATION_FAILED"),
    ],
)
def test_a_refused_worker_settles_nothing_and_says_why(case, commands, reason):
    node, shop = prepare(case, ATOMIC, *commands)
    shop.feed()
    assert reason in shop.last_words(shop.start())
    assert not shop.read("mail") and not node.metric(r"katomic_share_settled_total\{.*\}")


@mark.stage("examples-all")
@mark.extended
def test_a_job_with_a_refused_output_stays_open_and_blocks_no_other(case):
    node, shop = prepare(case, ATOMIC, "topic create jobs", f"{MAIL} -c max.message.bytes=500")
    node.cli("topic", "produce", "jobs", stdin="x" * 1000)
    shop.feed()
    worker = shop.start()
    shop.check_mail()
    case.wait("a second refusal", lambda: len(worker.lines("MESSAGE_TOO_LARGE")) > 1)
    assert node.metric(LAG) == 1
    node.cli("topic", "alter-config", "mail", "--set", "max.message.bytes=5000")
    shop.sent.append((None, b"x" * 1000))
    shop.check_mail()


@mark.stage("examples-all")
@mark.extended
def test_a_closed_http_port_is_named(case):
    node = Node(case).start()
    shop = Shop(case, "queue", node.kafka, node.http)
    assert "--http-proxy-addr" in shop.last_words(shop.start())
