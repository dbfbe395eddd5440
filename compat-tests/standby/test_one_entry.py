"""Busy librdkafka workers, whose transactions take one entry, meet no error in single kills and planned stops."""

import random
import time

from brokers import STOP_SECONDS, create_topics
from confluent_kafka.cimpl import NewTopic
from harness import Cluster, say
from harness.entries import await_one_entry
from harness.plugin import stage
from pytest import mark
from records import PARTITIONS
from resuming_workers import Worker, await_new_commits, librdkafka

# How long each worker keeps a transaction open after an acknowledgement, so that a fault meets different steps.
OPEN_MS = 0, 3, 10, 20
KILLS = [
    stage("worker-kills", marks=[mark.extended], kills=(6, 2), settings=""),
    stage("worker-kills-long", marks=[mark.full], kills=(100, 2), settings=""),
]
STOPS = [
    stage("planned-stops", marks=[mark.extended], stops=(5, 1), single_stops=(2, 1), settings=""),
    stage("planned-stops-long", marks=[mark.full], stops=(20, 1), single_stops=(20, 1), settings=""),
]


def start_workers(case, cluster):
    names = {f"worker-{open_ms}": open_ms for open_ms in OPEN_MS}
    create_topics(case, cluster.bootstrap, [NewTopic(name, PARTITIONS) for name in names])
    workers = [Worker(case, name, librdkafka(), cluster.bootstrap, open_ms) for name, open_ms in names.items()]

    def check():
        for it in workers:
            assert not it.follow().errors, f"{it.name}: {it.errors[0]}"

    case.checks.append(check)
    return workers


def await_random_moment(case, cluster, workers):
    """Returns the leader, while the transactions take one entry."""
    await_new_commits(case, workers, 4)
    await_one_entry(cluster)
    leader = cluster.leader()
    time.sleep(random.uniform(0, 0.1))
    return leader


def finish(case, cluster, workers):
    for it in workers:
        say(it.check_stored_once(cluster.bootstrap))
    case.check()


@mark.parametrize((), KILLS)
def test_a_kill_of_one_node_causes_no_error(case, size):
    cluster = Cluster(case, 3, size.settings.split()).start()
    workers, recovered = start_workers(case, cluster), 0
    for number in range(size.kills):
        leader = await_random_moment(case, cluster, workers)
        victim = random.choice([it for it in cluster.nodes if it is not leader]) if number % 3 == 1 else leader
        victim.kill()
        # A node that is back at once takes part in the election, but has no standby.
        is_back_at_once = random.random() < 0.5
        if is_back_at_once:
            cluster.start()
        await_new_commits(case, workers)
        if victim is leader:
            recovered += cluster.leader().metric("katomic_txn_recovered_total")
        cluster.start()
        case.check()
        who = f"{'the leader' if victim is leader else 'a follower'}, back {'at once' if is_back_at_once else 'later'}"
        say(f"kill {number + 1} of {size.kills}: {who}; {recovered:.0f} transactions recovered so far")
    finish(case, cluster, workers)
    assert recovered > 0, "no kill met an open transaction"


def orders(leader, followers):
    """By name: groups of nodes that get SIGTERM together, and the seconds between them. None waits for the exit."""
    shuffled = [[it] for it in random.sample([leader, *followers], 3)]
    return {
        "the followers 200 ms before the leader": ([followers, [leader]], 0.2),
        "all at once": ([[leader, *followers]], 0),
        "the leader 200 ms before the followers": ([[leader], followers], 0.2),
        "each after the exit of the last": (shuffled, None),
        "at random moments": (shuffled, random.uniform(0, 0.1)),
    }


def stop(groups, gap):
    for group in groups:
        for node in group:
            node.is_up = False
            node.process.child.terminate()
        if gap is None:
            group[0].process.child.wait(STOP_SECONDS)
        else:
            time.sleep(gap)
    codes = [node.process.child.wait(STOP_SECONDS) for group in groups for node in group]
    assert not any(codes), f"exit codes after SIGTERM: {codes}"


@mark.parametrize((), STOPS)
def test_a_planned_stop_of_all_nodes_causes_no_error(case, size):
    cluster = Cluster(case, 3, size.settings.split()).start()
    workers = start_workers(case, cluster)
    for number in range(size.stops):
        leader = await_random_moment(case, cluster, workers)
        followers = [it for it in cluster.nodes if it is not leader]
        choices = list(orders(leader, followers).items())
        order, (groups, gap) = choices[number % len(choices)]
        say(f"stop {number + 1} of {size.stops}: {order}")
        stop(groups, gap)
        # Every other time a follower leads next, which may lack the old leader's last entries.
        if number % 2 == 0:
            for node in followers:
                node.launch()
            cluster.leader()
        cluster.start()
        await_new_commits(case, workers)
        case.check()
    finish(case, cluster, workers)


@mark.parametrize((), STOPS)
def test_a_planned_stop_of_a_development_node_causes_no_error(case, size):
    cluster = Cluster(case, 1, size.settings.split()).start()
    workers = start_workers(case, cluster)
    for number in range(size.single_stops):
        node = await_random_moment(case, cluster, workers)
        say(f"stop {number + 1} of {size.single_stops}")
        assert node.stop(STOP_SECONDS) == 0
        cluster.start()
        await_new_commits(case, workers)
        case.check()
    finish(case, cluster, workers)
