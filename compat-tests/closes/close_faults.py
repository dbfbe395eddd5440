"""The faults that make a node close connections. Each starts the held applications, and returns when it is over.

One that takes an `Arena` can be played on Apache Kafka too.
"""

import contextlib
import itertools
import shutil
import socket
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from arenas import PASSWORD, Arena, KatomicArena
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import expect, run
from harness.batches import batch_of_one
from harness.wire import Connection
from interposer import (
    API_VERSIONS,
    CONSUMER_GROUP_HEARTBEAT,
    OFFSET_FETCH,
    PRODUCE,
    SASL_AUTHENTICATE,
    TXN_OFFSET_COMMIT,
    Link,
    Request,
    endpoint,
    framed,
)

# A node sends its clients away after 2.5 s without a leader.
SENDS_AWAY_AFTER = 3.5
# The smallest `queued.max.request.bytes`, which one request can take.
REQUEST_BYTES = 100 << 20
CONNECTIONS_PER_IP = 150
type Damage = Callable[[Link, Request], bytes]


def in_turns(address: str, *damages: Damage) -> Damage:
    """Damages every request to one address. Each library gets each damage in turn."""
    turns: dict[str, Iterator[Damage]] = defaultdict(lambda: itertools.cycle(damages))
    return lambda link, it: next(turns[it.library])(link, it) if link.address == address else it.intact()


def nodes_lose_each_other(arena: Arena, release_after: float = SENDS_AWAY_AFTER) -> None:
    for pair in itertools.combinations(arena.network.node_hosts, 2):
        arena.network.cut(*pair)
    time.sleep(release_after)
    arena.release()
    time.sleep(10 - SENDS_AWAY_AFTER)
    arena.heal()


def nodes_lose_each_other_for_longer(arena: Arena) -> None:
    """The clients start after the 5 s for which a node trusts its users."""
    nodes_lose_each_other(arena, 7)


def leader_cut_off(arena: Arena) -> None:
    """It stays cut off."""
    arena.spare(leader := arena.leader())
    arena.cut_off(arena.network.node_hosts[leader])
    time.sleep(SENDS_AWAY_AFTER)
    arena.release()


def leaders_address_is_stale(arena: Arena) -> None:
    arena.relay.detours[arena.dialled(arena.leader())] = arena.dialled(arena.follower())
    arena.relay.cut()
    arena.release()
    time.sleep(4)
    arena.relay.mend()


def leaders_address_turns_stale_at_a_heartbeat(arena: Arena) -> None:
    """A consumer with the new group protocol may otherwise not need its coordinator in those seconds."""
    is_sent = threading.Event()

    def losing(_: Link, request: Request) -> bytes:
        if request.key == CONSUMER_GROUP_HEARTBEAT and request.library == "java" and not is_sent.is_set():
            is_sent.set()
            return b""
        return request.intact()

    arena.relay.tamper = losing
    arena.case.wait("a heartbeat", is_sent.is_set, 0.01)
    leaders_address_is_stale(arena)


def leaders_disk_hangs(arena: KatomicArena) -> None:
    """It stays hung."""
    arena.spare(leader := arena.leader())
    flag = Path(f"{arena.nodes[leader].directory}.hang")
    flag.touch()
    arena.case.callback(flag.unlink)
    arena.release()
    arena.await_closes("disk_stalled")


def leader_removed(arena: KatomicArena) -> None:
    """It keeps running, and the clients keep its address."""
    leader, follower = arena.leader(), arena.follower()
    arena.spare(leader)
    run(arena.case.binary, "cluster", "remove", arena.nodes[leader].id, "--admin-addr", arena.nodes[follower].admin)
    arena.release()


def leader_stopped(arena: KatomicArena) -> None:
    node = arena.nodes[arena.leader()]
    arena.release()
    expect("the exit code", node.stop(), 0)


def leader_restarts_and_cannot_serve(arena: KatomicArena) -> None:
    """After a crash, its directory is empty, and it reaches no other node. It stays so, as in a long replay."""
    arena.spare(leader := arena.leader())
    arena.kill(leader)
    shutil.rmtree(arena.nodes[leader].directory)
    arena.cut_off(arena.network.node_hosts[leader])
    arena.restart(leader)
    time.sleep(2)
    arena.release()
    time.sleep(4)


def leader_returns_far_behind(arena: KatomicArena) -> None:
    """It needs about ten seconds for what it has missed."""
    arena.spare(old := arena.leader())
    arena.kill(old)
    arena.cluster.cli("topic", "create", "bulk")
    batch = batch_of_one(bytes(500_000))
    with Connection(endpoint(arena.addresses[arena.leader()]), "bulk") as connection:
        for _ in range(50):
            expect("the error code", connection.produce("bulk", 0, batch, 30)[0], 0)
    arena.network.node_hosts[old].limit_receiving(megabits=20)
    arena.restart(old)
    arena.case.wait("the node to serve", lambda: len(arena.nodes[old].process.lines(" serving ")) > 1)
    arena.release()
    time.sleep(5)


def leader_moves_back_and_forth(arena: KatomicArena) -> None:
    """The first move comes between the new consumers' assignments and their requests for offsets."""
    first, second = arena.nodes[arena.leader()], arena.nodes[arena.follower()]
    asking, moved = set(), threading.Event()

    def holding(_: Link, request: Request) -> bytes:
        if request.key == OFFSET_FETCH:
            asking.add(request.library)
            moved.wait(arena.case.patience)
        return request.intact()

    arena.relay.tamper = holding
    arena.release()
    arena.case.wait("every consumer to ask for its offsets", lambda: asking >= set(arena.setup.libraries))
    arena.cluster.transfer(second)
    moved.set()
    for node in first, second, first:
        time.sleep(1)
        arena.cluster.transfer(node)


def offsets_of_a_transaction_are_late(arena: KatomicArena) -> None:
    """The node takes a librdkafka producer for stuck. Its transaction must still commit."""
    settings = {"bootstrap.servers": arena.bootstrap, "log_level": 0}
    with arena.clients.entered():
        producer = Producer({**settings, "transactional.id": "late"})
        consumer = arena.case.enter_context(contextlib.closing(Consumer({**settings, "group.id": "late"})))

    def holding(_: Link, request: Request) -> bytes:
        if request.key == TXN_OFFSET_COMMIT:
            arena.release()
            arena.await_closes("stuck_producer")
        return request.intact()

    arena.relay.tamper = holding
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition("feed", 0, 7)], consumer.consumer_group_metadata(), 30)
    producer.commit_transaction(30)
    expect("the committed offset", consumer.committed([TopicPartition("feed", 0)], 30)[0].offset, 7)


def leader_killed(arena: Arena) -> None:
    arena.kill(arena.leader())
    arena.release()


def requests_are_damaged(arena: Arena) -> None:
    leader = arena.dialled(arena.leader())
    arena.relay.tamper = in_turns(
        leader, lambda _, it: it.with_a_negative_length(), lambda _, it: it.of_an_unknown_api()
    )
    arena.release()
    time.sleep(2)
    arena.relay.tamper = lambda _, it: it.failing_without_acks() if it.key == PRODUCE else it.intact()
    time.sleep(3)
    arena.relay.mend()


def half_sent(link: Link, request: Request) -> bytes:
    link.is_mute = True
    return request.intact()[:-1]


def never_read(link: Link, request: Request) -> bytes:
    """Asks for more responses than the buffers take."""
    link.is_mute = link.is_deaf = True
    return framed(struct.pack(">hhi", API_VERSIONS, 0, 0) + request.frame[8 : request.after_id]) * 5_000


def too_large_for_now(link: Link, request: Request) -> bytes:
    """Begins a request that the reserve for small ones does not take."""
    link.is_mute = True
    return framed(request.frame.ljust(1 << 20, b"\0"))[: 1 << 16]


def connections_fall_silent(arena: Arena) -> None:
    """For 3 s, each request to the leader is the last that its connection carries."""
    leader = arena.dialled(arena.leader())
    with socket.create_connection(endpoint(leader)) as hog:
        hog.sendall(framed(bytes(REQUEST_BYTES))[:-1])
        arena.relay.tamper = in_turns(leader, half_sent, never_read, too_large_for_now)
        arena.release()
        time.sleep(3)
        arena.relay.mend()
        # An overloaded node closes after 10 to 20 s, and would close the hog's own connection after 30 s.
        time.sleep(20)
    arena.await_closes("stalled", "not_reading")


def dead_connections_fill_the_limit(arena: Arena) -> None:
    """The relay has one address, so `max.connections.per.ip` applies to all clients together."""
    leader = arena.dialled(place := arena.leader())
    arena.spare(place)
    with contextlib.ExitStack() as dead:
        for _ in range(CONNECTIONS_PER_IP):
            dead.enter_context(socket.create_connection(endpoint(leader)))
        for link in arena.relay.links_to(leader):
            link.abandon()
            dead.callback(link.cut)
        arena.release()
        time.sleep(4)
    arena.feed.spared.clear()


def connections_and_logins_expire(arena: Arena) -> None:
    """The settings cause it, and go on causing it."""
    arena.release()
    time.sleep(10)


def password_is_wrong(arena: Arena) -> None:
    def mistyped(_: Link, request: Request) -> bytes:
        wrong = request.intact().replace(PASSWORD.encode(), PASSWORD.upper().encode())
        return wrong if request.key == SASL_AUTHENTICATE else request.intact()

    arena.relay.tamper = mistyped
    arena.relay.cut()
    arena.release()
    time.sleep(3)
    arena.relay.mend()


def listener_needs_a_login(arena: Arena) -> None:
    arena.relay.detours[arena.dialled(0)] = arena.secured(0)
    arena.relay.cut()
    arena.release()
    time.sleep(3)
    arena.relay.mend()
