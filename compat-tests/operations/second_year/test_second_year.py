"""Ages a cluster under a shifted clock, and compares it with a new one: at a tenth of the size, and at the full one."""

import time
from functools import partial

from confluent_kafka import Producer
from harness import COMPAT, Cluster, Node, run, say, tools
from harness.measuring import paired, show
from harness.processes import cpu_seconds, memory_mib
from pytest import mark

pytestmark = [mark.full, mark.alone, mark.needs("go", "faketime"), mark.profile("release")]
STEP_MS_MAX = 30
# A Flink job with 8 subtasks and a checkpoint a minute.
CHECKPOINTS_A_DAY = 11_520
PRODUCER_BYTES = 'katomic_state_budget_{}{{budget="producer_bytes"}}'


def aged(node, kind, first, count):
    return run(tools.go(COMPAT / "go/franz-go", "./aged"), node.kafka, kind, first, count, seconds=3600)


def restart(nodes, hours_ago):
    """A running node would distrust a jump of its clock. Returns the seconds of the start."""
    for node in nodes:
        if node.is_up:
            node.stop(600)
        node.variables = tools.shifted_clock(-hours_ago) if hours_ago else {}
    began = time.monotonic()
    for node in [node.launch() for node in nodes]:
        node.ready()
    return time.monotonic() - began


def age(cluster, percent):
    def leave(kind, count, turn=0):
        say(f"{percent} %: {count * percent // 100:,} {kind}")
        aged(cluster.leader(), kind, turn * count, count * percent // 100)
        say(f"the largest node has {max(memory_mib(node.pid) for node in cluster.nodes):,.0f} MiB")

    restart(cluster.nodes, 6 * 24)
    cluster.cli("topic", "create", "events", "probe", "empty", "--partitions", 50)
    cluster.cli("topic", "create", "wide", "--partitions", 100 * percent, "--config", "segment.ms=1")
    compacted = "--config", "cleanup.policy=compact", "--config", "segment.ms=1000"
    cluster.cli("topic", "create", "compacted", "--partitions", 50, *compacted)
    leave("keys", 10_000_000)
    for _ in range(10):
        leave("partitions", 10_000)
    leave("groups", 50_000)
    leave("checkpoints", 6 * CHECKPOINTS_A_DAY)
    restart(cluster.nodes, 12)
    leave("producers", 1_000_000)
    leave("checkpoints", CHECKPOINTS_A_DAY, turn=6)
    restart(cluster.nodes, 0)


def longest_step_ms(node):
    return 1000 * max(node.metric(f'katomic_longest_step_seconds{{step="{step}"}}') for step in ("decide", "apply"))


def await_quiet_log(case, node):
    """Waits for the first pass of expiry, and then until it writes no more."""
    time.sleep(65)
    indexes = [node.metric("katomic_raft_applied_index")]

    def is_quiet():
        time.sleep(5)
        indexes.append(node.metric("katomic_raft_applied_index"))
        return indexes[-1] == indexes[-2]

    case.wait("the end of expiry", is_quiet)


def failover_seconds(cluster):
    quick = {"retry.backoff.max.ms": 100, "reconnect.backoff.max.ms": 100, "log_level": 0}
    producer, errors = Producer({"bootstrap.servers": cluster.bootstrap, **quick}), []
    for disturb in (lambda: None), cluster.leader().kill:
        began = time.monotonic()
        disturb()
        producer.produce("probe", b"value", on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
    assert errors == [None, None]
    return time.monotonic() - began


def costs(case, percent):
    # Each of the abandoned groups would otherwise wait for more members.
    old = Cluster(case, 3, ["group.initial.rebalance.delay.ms=0"], name=f"aged-{percent}")
    age(old, percent)
    await_quiet_log(case, old.leader())
    assert old.leader().metric(PRODUCER_BYTES.format("used")) < old.leader().metric(PRODUCER_BYTES.format("limit"))
    # A week's state was written within minutes, so the processes have held far more than a week would leave.
    found = {"start, s": restart(old.nodes, 0)}
    leader, new = old.leader(), Cluster(case, 3, name=f"new-{percent}").start()
    new.cli("topic", "create", "probe", "--partitions", 50)

    def commits(cluster):
        return {"commit p50, ms": float(aged(cluster.leader(), "commits", 0, 2000))}

    rounds = paired(f"{percent} %", 7, {"aged": partial(commits, old), "new": partial(commits, new)})
    ratios = (it["aged"]["commit p50, ms"] / it["new"]["commit p50, ms"] for it in rounds)
    found["commit p50 ÷ new"] = show("commit p50, aged ÷ new", ratios)
    new.erase()
    say("two idle minutes, with checkpoints and passes of expiry")
    before = cpu_seconds(leader.pid)
    time.sleep(120)
    found["idle CPU, % of a core"] = (cpu_seconds(leader.pid) - before) / 1.2
    began = time.monotonic()
    leader.metric("katomic_raft_term")
    found["scrape, s"] = time.monotonic() - began
    for words in "group list", "txn list", "topic list", "topic delete empty":
        old.cli(*words.split())
    found["longest step, ms"] = longest_step_ms(leader)
    found["peak memory, MiB"] = max(memory_mib(node.pid, "VmHWM") for node in old.nodes)
    found["failover, s"] = failover_seconds(old)
    say(f"{percent} %: " + "; ".join(f"{name} {value:.2f}" for name, value in found.items()))
    old.kill()
    return found


@mark.stage(
    "second-year",
    percent=(100, 10),
    shows="Whether an old cluster commits and fails over like a new one, within 1 GiB. It has a week of Flink's "
    "ids, a million producers, 50,000 abandoned groups, 100,000 segments and ten million keys.",
)
def test_an_aged_cluster_commits_like_a_new_one(case, size):
    case.patience = 900
    tenth, whole = costs(case, size.percent // 10), costs(case, size.percent)
    limits = {"commit p50 ÷ new": 1.2, "failover, s": 3, "peak memory, MiB": 1024, "longest step, ms": STEP_MS_MAX}
    assert [name for name, limit in limits.items() if whole[name] > limit] == []
    # Ten times the state may cost ten times as much, with a half for noise.
    assert [name for name in whole if whole[name] > 15 * tenth[name]] == []


@mark.stage(
    "million-ids",
    ids=(1_000_000, 20_000),
    shows="A million transactional ids that expire together hold writes for at most 30 ms. It needs an idle machine.",
)
def test_transactional_ids_that_expire_together_hold_no_write_for_long(case, size):
    case.patience, node = 900, Node(case)
    # A virtual machine can take 7 ms to provide a huge page at its first use. Expiry's own steps take under 2 ms, so
    # with huge pages the longest step would measure the host.
    node.variables = {"MIMALLOC_ALLOW_THP": "0"}
    node.start()
    before = memory_mib(node.pid)
    aged(node, "ids", 0, size.ids)
    say(f"{(memory_mib(node.pid) - before) * 2**20 / size.ids:,.0f} bytes of the leader's memory for an id")
    run(case.binary, "rpk", "cluster", "config", "set", "transactional.id.expiration.ms=1000", "--api-urls", node.admin)
    steps = []

    def are_gone():
        steps.append(longest_step_ms(node))
        return node.metric('katomic_state_budget_used{budget="transactional_ids"}') == 0

    case.wait("the ids to expire", are_gone, 5)
    say(f"the longest step took {max(steps):.1f} ms")
    assert max(steps) <= STEP_MS_MAX
