"""Each reason for which a node closes a connection meets the producers and consumers of six libraries.

One application of each library runs before the fault, and a second one starts during it. A client has *died* if it
cannot be started or its library gives it up, and *hangs* if it has not gone on in time. Both fail the test, unless
the scenario excuses the client. The stage `closes-kafka` shows that each excused client fails on Apache Kafka too.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import close_faults as faults
from applications import ROLES, end_and_check, further_programs, programs
from arenas import HELD, Fault, KafkaArena, KatomicArena, Setup, counted
from harness import Case, Failure, Node, attempt, expect, run, say, tools, until
from harness.kafka import LAUNCHER
from pytest import fixture, mark

pytestmark = [mark.alone, mark.needs("root", "ip", "nft", "java", "go", "node")]
CLOSES = mark.stage(
    "closes",
    shows="No close of a connection makes librdkafka, Java, franz-go, sarama, KafkaJS or aiokafka hang or die, unless "
    "the same fault does on Kafka. It prints their pauses and errors.",
)
ON_KAFKA = mark.stage(
    "closes-kafka", attempts=6, shows="Each client that `closes` excuses hangs or dies on Apache Kafka too."
)
# Only a bug causes it.
UNCAUSED = {"internal"}
# This outlasts the clients' timeouts for a request and for a rebalance.
HANGS_AFTER = 100


@dataclass(frozen=True)
class Scenario:
    """Every client must go on within `seconds` of the fault's end. One that is `excused` is LIBRARY-FORM ROLE."""

    fault: Fault
    reasons: Sequence[str]
    setup: Setup = Setup()
    # After a lost JoinGroup, the group waits for that member's session timeout, which is 30 s for KafkaJS.
    seconds: float = 40
    excused: Sequence[str] = ()


RELAYED = Setup(relayed=True)
CONNECTED = [("kafkajs", "connected")]
# They give up if no broker answers their first Metadata request.
NEED_A_FIRST_ANSWER = [
    *(f"{library}-starting {role}" for library in ("sarama", "aiokafka") for role in ("plain", "consumer")),
    "kafkajs-starting consumer",
]
SCENARIOS = {
    "outage": Scenario(faults.nodes_lose_each_other, ["no_leader"], Setup(more=CONNECTED)),
    "secured_outage": Scenario(
        faults.nodes_lose_each_other, ["no_leader"], Setup(logins=True, clients_log_in=True, acls=True, more=CONNECTED)
    ),
    "late_logins": Scenario(
        faults.nodes_lose_each_other_for_longer,
        ["no_leader", "catching_up"],
        Setup(logins=True, clients_log_in=True, more=CONNECTED),
    ),
    "proxied_outage": Scenario(faults.nodes_lose_each_other, ["no_leader"], Setup(proxy=True, more=CONNECTED)),
    "cut_off": Scenario(faults.leader_cut_off, ["no_leader"], Setup(more=CONNECTED)),
    "stale_address": Scenario(
        faults.leaders_address_turns_stale_at_a_heartbeat,
        ["rebootstrap", "wrong_node"],
        Setup(relayed=True, more=[("java", "new-protocol-running"), ("java", "new-protocol-starting")]),
    ),
    "hung_disk": Scenario(faults.leaders_disk_hangs, ["disk_stalled"]),
    "removal": Scenario(faults.leader_removed, ["removed"]),
    "planned_stop": Scenario(faults.leader_stopped, ["stopping"]),
    "empty_restart": Scenario(faults.leader_restarts_and_cannot_serve, ["starting"]),
    "far_behind": Scenario(faults.leader_returns_far_behind, ["catching_up"], Setup(acls=True)),
    "leader_moves": Scenario(faults.leader_moves_back_and_forth, ["late_request", "stuck_consumer"], RELAYED),
    "late_offsets": Scenario(faults.offsets_of_a_transaction_are_late, ["stuck_producer"], RELAYED),
    "proxy": Scenario(faults.leader_killed, ["forward_failed", "leader_changed"], Setup(proxy=True)),
    "damage": Scenario(faults.requests_are_damaged, ["malformed", "unsupported", "produce_failed"], RELAYED),
    "silence": Scenario(
        faults.connections_fall_silent,
        ["stalled", "not_reading", "overloaded"],
        Setup(relayed=True, settings=[f"queued.max.request.bytes={faults.REQUEST_BYTES}"]),
        seconds=60,
        # If its first ApiVersions times out before the close, KafkaJS takes the open socket for a finished handshake.
        excused=["kafkajs-starting plain", "kafkajs-starting consumer"],
    ),
    "limit": Scenario(
        faults.dead_connections_fill_the_limit,
        ["too_many"],
        Setup(relayed=True, settings=[f"max.connections.per.ip={faults.CONNECTIONS_PER_IP}"]),
    ),
    "expiry": Scenario(
        faults.connections_and_logins_expire,
        ["idle", "login_ended"],
        Setup(
            nodes=1,
            logins=True,
            clients_log_in=True,
            settings=["connections.max.idle.ms=2000", "connections.max.reauth.ms=4000"],
        ),
    ),
    "wrong_password": Scenario(
        faults.password_is_wrong,
        ["login_failed"],
        Setup(nodes=1, relayed=True, logins=True, clients_log_in=True),
        excused=[*NEED_A_FIRST_ANSWER, "kafkajs-starting plain", "kafkajs-running consumer", "java-starting plain"],
    ),
    "no_login": Scenario(
        faults.listener_needs_a_login,
        ["login_required"],
        Setup(nodes=1, relayed=True, logins=True),
        excused=NEED_A_FIRST_ANSWER,
    ),
}


@fixture(autouse=True)
def built():
    """The builds need the machine's own network."""
    programs()
    further_programs()


def deaths(application):
    return {role: reason for _, role, reason in application.events("died")}


def play(arena, scenario, unawaited=()):
    """Prints the table. Returns the fates of the clients that have failed, and the others' pauses after the fault."""
    arena.start_applications()
    clients = {f"{it.name} {role}": (it, role) for it in arena.applications for role in ROLES}

    def waiting(names, since):
        return [name for name in names if not clients[name][0].has_gone_on(clients[name][1], since)]

    running, since = [name for name, (it, _) in clients.items() if it.form not in HELD], time.time()
    arena.case.wait("the first applications to run", lambda: not waiting(running, since))
    arena.begin_counting()
    began = time.time()
    scenario.fault(arena)
    ended, arena.fed_by_end = time.time(), len(arena.feed.acknowledged)

    def settled():
        # A client may notice a fault only at its next heartbeat or commit.
        alive = [name for name, (it, role) in clients.items() if name not in unawaited and role not in deaths(it)]
        return not waiting(alive, ended + 3.5)

    with contextlib.suppress(Failure):
        until("every client to go on", settled, HANGS_AFTER, 0.5)
    arena.case.check()
    fates = dict.fromkeys(waiting(clients, ended + 3.5), "hangs")
    fates |= {f"{it.name} {role}": f"died: {why}" for it in arena.applications for role, why in deaths(it).items()}
    print_table(arena, fates, began, ended)
    pauses = {
        name: it.longest_pause(role, ended, time.time()) for name, (it, role) in clients.items() if name not in fates
    }
    return fates, pauses


def print_table(arena, fates, began, ended):
    def cell(application, role):
        fate = fates.get(f"{application.name} {role}", "").partition(":")[0]
        errors = sum(at > began and failed == role for at, failed, _ in application.events("failed"))
        pause = fate or f"{application.longest_pause(role, began, time.time()):.1f}"
        return f"{pause} ({errors})" if errors else pause

    say(f"{type(arena).__name__}: the longest pause in seconds (and errors) for a fault of {ended - began:.1f} s")
    print(f"{'':28}", *(f"{role:16}" for role in ROLES))
    for it in sorted(arena.applications, key=lambda it: it.name):
        print(f"{it.name:28}", *(f"{cell(it, role):16}" for role in ROLES))
    for client, fate in sorted(fates.items()):
        print(client, fate[:200])
    errors = ((it.name, *event) for it in arena.applications for event in it.events("failed"))
    for line, count in Counter(f"{it} {role}: {why}" for it, at, role, why in errors if at > began).most_common(10):
        print(f"{count} times: {line[:160]}")


def survive(case, scenario):
    arena = KatomicArena(case, scenario.setup)
    fates, pauses = play(arena, scenario, scenario.excused)
    closes, logged = arena.closes(), arena.logged_closes()
    for reason in sorted({*closes, *logged}):
        print(f"{reason}: {closes[reason]} counted; logged for {dict(logged[reason])}")
    expect("the clients that failed", {name: it for name, it in fates.items() if name not in scenario.excused}, {})
    expect("the long pauses", {name: round(it) for name, it in pauses.items() if it > scenario.seconds}, {})
    # A node's metrics end when it begins to stop.
    seen = {*closes, *({"stopping"} & set(logged))}
    expect("the reasons that were not counted", set(scenario.reasons) - seen, set())
    readers = [it for it in arena.applications if f"{it.name} consumer" not in fates]
    arena.await_commits([it.name for it in readers], arena.fed_by_end)
    arena.feed.stop()
    case.wait("the consumers to read all", lambda: all(it.has_read(arena.feed.acknowledged) for it in readers))
    end_and_check(arena.applications, arena.network.tester, [], arena.addresses[arena.leader()])
    return arena


@CLOSES
@mark.extended
def test_every_reason_has_a_scenario(case):
    caused = {reason for it in SCENARIOS.values() for reason in it.reasons}
    expect("the node's reasons", set(counted(Node(case).start())), caused | UNCAUSED)


@CLOSES
@mark.extended
@mark.parametrize("name", SCENARIOS)
def test_clients_go_on(case, name):
    survive(case, SCENARIOS[name])


@CLOSES
@mark.extended
def test_franz_go_with_a_login_leaves_the_wrong_node_after_its_refusals(case):
    """It names the node that it means only before its login, where no node checks that."""
    setup = Setup(relayed=True, logins=True, clients_log_in=True, libraries=["franz-go"])
    arena = survive(case, Scenario(faults.leaders_address_is_stale, ["wrong_node"], setup))
    assert "rebootstrap" not in arena.closes()


@CLOSES
@mark.extended
def test_kafkajs_is_not_recognised_and_gets_minus_the_record_count_as_a_staged_base_offset(case):
    """Its ApiVersions has no software name. So no rule for closes can name KafkaJS either."""
    node = Node(case).start()
    node.cli("topic", "create", "orders", "--partitions", 1)
    assert run(*tools.kafkajs(), Path(__file__).with_name("base_offset.js"), node.kafka).split() == ["-3"]


@ON_KAFKA
@mark.full
@mark.long
@mark.parametrize("name", [name for name, it in SCENARIOS.items() if it.excused])
def test_excused_clients_fail_on_kafka_too(case, size, name):
    """Some failures need a request at the wrong moment, so it tries again."""
    attempt(LAUNCHER / "tool", "topics", "--version")
    unproven = set(SCENARIOS[name].excused)
    for number in range(size.attempts):
        with Case(case.binary, case.home / f"attempt-{number}") as own:
            own.home.mkdir()
            own.patience = 120
            unproven -= set(play(KafkaArena(own, SCENARIOS[name].setup), SCENARIOS[name])[0])
        if not unproven:
            break
    expect("the excused clients that survived on Kafka", unproven, set())
