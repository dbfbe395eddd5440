"""The pauses of docs/reference/failover.md.

Each run has a new cluster, and real librdkafka, Java and franz-go clients.
"""

import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait

from applications import LIBRARIES, ROLES, programs
from harness import Case, attempt, expect, say
from harness.kafka import LAUNCHER
from pytest import fixture, mark, param
from sites import BehindHaproxy, Kafka, Katomic, WithDisksThatHang, WithNames

pytestmark = [mark.alone, mark.needs("root", "ip", "nft", "java", "go")]
SHORT, LONG = (
    mark.stage(
        "pauses",
        runs=1,
        shows="librdkafka, Java and franz-go on default settings go on within 2 s of a planned stop, 3 s of a kill and "
        "6 s of a network partition. Without a majority, they back off.",
    ),
    mark.stage(
        "pauses-long",
        runs=(5, 1),
        shows="The pauses of clients stay within their bounds in five runs of each fault, also behind HAProxy.",
    ),
)
# The longest pause in seconds.
PLANNED, KILLED, CUT_OFF, RENAMED, WITH_SHORT_TIMEOUTS, BALANCED = 2, 3, 6, 10, 16, 10
# The JVM keeps an address this long: DEFAULT_POSITIVE in sun.net.InetAddressCachePolicy.
JVM_KEEPS_ADDRESS = 30
# franz-go leaves 5 s between requests for metadata: `metadataMinAge` in `updateMetadataLoop`, pkg/kgo/metadata.go.
# Its start, and each fault, cause one request and queue another.
FRANZ_GO_SETTLES = 10
# After a kill, its EndTxn can fail four times, and it waits 0.25, 0.5, 1 and 2 s: `retryBackoff` in pkg/kgo/config.go.
FRANZ_GO_COMMITS_AFTER_KILL = 6


def leader_killed(site):
    site.cluster.leader().kill()


def leaders_killed_in_turn(site):
    for turn in range(3):
        time.sleep(FRANZ_GO_SETTLES if turn else 0)
        site.cluster.leader().kill()
        site.await_progress()
        expect("the connections sent away in an ordinary election", site.sent_away(), 0)
        site.cluster.start()
        site.await_health()
        site.cluster.await_standby()


def leader_stopped(site):
    expect("the exit code", site.cluster.leader().stop(), 0)


def leader_stopped_and_its_address_goes(site):
    chain = "chain output { type filter hook output priority 0; tcp flags rst drop; }"
    site.leading()[0].run("nft", "-f", "-", stdin=f"table ip gone {{\n{chain}\n}}\n")
    leader_stopped(site)


def leaders_disk_hangs(site):
    leader = site.cluster.leader()
    site.hang(leader)
    site.case.wait("another leader", lambda: leader.metric("katomic_raft_is_leader") == 0)


def leader_cut_off(site):
    site.cut_off(site.leading()[0])


def leader_vanishes(site):
    site.vanish(site.leading()[0])


def leader_frozen(site):
    site.freeze(site.leading()[1])


def follower_fails_in_every_way(site):
    node = site.cluster.follower()
    host = site.network.host_of(node)
    for fault in node.kill, node.stop, lambda: site.cut_off(host), lambda: site.vanish(host), None:
        fault() if fault else site.freeze(node.pid)
        time.sleep(4)
        site.await_progress()
        site.heal()
        site.cluster.start()
        site.await_health()


def start_beside_a_cut_off_follower(site):
    site.cut_off(site.network.host_of(site.cluster.follower()))
    site.start_applications()


def start_beside_a_vanished_follower(site):
    site.vanish(site.network.host_of(site.cluster.follower()))
    site.start_applications()


def leaders_name_is_stale(site):
    first = site.cluster.leader()
    second = site.cluster.follower()
    site.resolve({second: first})
    site.start_applications()
    site.await_progress()
    site.cluster.transfer(second)
    time.sleep(12)
    site.resolve({})
    site.since = time.time()


STARTS_CLIENTS = start_beside_a_cut_off_follower, start_beside_a_vanished_follower, leaders_name_is_stale


def one_run(case, kind, fault, forms, starting, barrier):
    """Returns the longest pause by form, library and role, and the clients' errors."""
    with case:
        try:
            # The starts of other runs would take the cores from the clients that are measured.
            with starting:
                site = kind(case, forms)
                if fault not in STARTS_CLIENTS:
                    site.start_applications()
                    site.await_progress()
            place = barrier.wait()
            time.sleep(4 * place if fault in STARTS_CLIENTS else FRANZ_GO_SETTLES + 0.7 * place)
            site.since = time.time()
            fault(site)
            # A client may notice a fault only at its next heartbeat or commit.
            for _ in range(2):
                time.sleep(3)
                until = time.time()
                site.await_progress()
            barrier.wait()
        except BaseException:
            barrier.abort()
            raise
        pauses = {
            (it.form, it.library, role): it.longest_pause(role, site.since, until)
            for it in site.applications
            for role in ROLES
        }
        failures = [line for it in site.applications for line in it.failures()]
        site.check_records()
        return pauses, failures


@fixture
def measure(case, size):
    """Plays the runs side by side, and prints rows of the manual's tables."""

    def measured(kind, fault, forms=("default",), runs=size.runs):
        programs()
        cases = [Case(case.binary, case.home / f"run-{number}") for number in range(runs)]
        starting, barrier = threading.Lock(), threading.Barrier(runs)
        for it in cases:
            it.home.mkdir()
            it.checks.append(lambda: barrier.wait() if barrier.broken else None)
            it.patience = 400 if "short" in forms else 60
        with ThreadPoolExecutor(runs) as threads:
            futures = [threads.submit(one_run, it, kind, fault, forms, starting, barrier) for it in cases]
            try:
                wait(futures)
            finally:
                # After an interrupt, this ends each run at its next wait.
                barrier.abort()
        futures.sort(key=lambda it: isinstance(it.exception(), threading.BrokenBarrierError))
        results = [it.result() for it in futures]
        longest = {key: max(pauses[key] for pauses, _ in results) for key in results[0][0]}
        failures = [line for _, lines in results for line in lines]
        for form in forms:
            cells = (" / ".join(f"{longest[form, it, role]:.1f}" for role in ROLES) for it in LIBRARIES)
            say(f"| {kind.__name__}, {fault.__name__}, {form}, {runs} runs | {' | '.join(cells)} |")
        for line in sorted(set(failures)):
            say(f"{failures.count(line)} times: {line}")
        return longest, failures

    return measured


def check(pauses, seconds, form="default", **by_library):
    over = {key: it for key, it in pauses.items() if key[0] == form and it > by_library.get(key[1], seconds)}
    assert not over, f"pauses above {seconds} s: {over}"


def in_both_stages(*rows):
    tiers = {"once": [SHORT, mark.extended], "repeatedly": [LONG, mark.full]}
    named = ((row, f"{row[1].__name__}-{tier}", marks) for row in rows for tier, marks in tiers.items())
    return [param(*row, id=name, marks=marks) for row, name, marks in named]


@mark.parametrize(
    ("kind", "fault", "seconds"),
    in_both_stages(
        (Katomic, leaders_killed_in_turn, KILLED),
        (Katomic, leader_stopped_and_its_address_goes, PLANNED),
        (Katomic, leader_cut_off, CUT_OFF),
        (Katomic, start_beside_a_cut_off_follower, CUT_OFF),
    )
    + [
        param(*row, id=row[1].__name__, marks=[LONG, mark.full])
        for row in [
            (Katomic, leader_killed, KILLED),
            (Katomic, leader_stopped, PLANNED),
            (WithDisksThatHang, leaders_disk_hangs, KILLED),
            (Katomic, follower_fails_in_every_way, PLANNED),
            (Katomic, start_beside_a_vanished_follower, 35),
        ]
    ],
)
def test_default_clients_go_on_without_an_error(measure, kind, fault, seconds):
    pauses, failures = measure(kind, fault)
    if fault in (leader_killed, leaders_killed_in_turn):
        assert pauses.pop(("default", "franz-go", "transactional")) <= FRANZ_GO_COMMITS_AFTER_KILL
    check(pauses, seconds)
    assert not failures


@LONG
@mark.full
def test_clients_go_on_once_a_stale_name_is_right(measure):
    pauses, _ = measure(WithNames, leaders_name_is_stale)
    check(pauses, RENAMED, java=JVM_KEEPS_ADDRESS)


@LONG
@mark.full
@mark.long
@mark.parametrize("fault", [leader_vanishes, leader_frozen])
def test_short_timeouts_end_the_wait_for_a_silent_leader(measure, fault):
    pauses, failures = measure(Katomic, fault, ("default", "short"))
    # franz-go also sends some of its requests for metadata to a frozen node, and backs off after each.
    check(pauses, WITH_SHORT_TIMEOUTS, "short", **{"franz-go": 2 * WITH_SHORT_TIMEOUTS})
    assert not [it for it in failures if "-short " in it]


@LONG
@mark.full
@mark.long
@mark.parametrize("fault", [leader_vanishes, leader_frozen])
def test_kafka_keeps_the_records_of_the_same_clients(measure, fault):
    attempt(LAUNCHER / "tool", "topics", "--version")
    measure(Kafka, fault, ("default", "short"), runs=1)


@LONG
@mark.full
@mark.needs("haproxy")
@mark.parametrize("fault", [leader_vanishes, leader_frozen, leader_cut_off, leader_killed])
def test_haproxy_ends_the_wait_of_default_clients(measure, fault):
    pauses, failures = measure(BehindHaproxy, fault)
    check(pauses, BALANCED)
    assert not failures


@SHORT
@mark.extended
def test_without_a_majority_clients_back_off_and_commands_name_the_cause(case):
    programs()
    site = Katomic(case, ["default"])
    site.start_applications()
    site.await_progress()
    last = site.cluster.follower()
    site.cluster.kill([it for it in site.cluster.nodes if it is not last])
    host = site.network.host_of(last)
    rule = f"ip saddr {site.clients.address} tcp flags syn counter"
    chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
    time.sleep(5)
    host.run("nft", "-f", "-", stdin=f"table ip dials {{\n{chain}\n}}\n")
    time.sleep(seconds := 10)
    dials = int(host.run("nft", "list", "table", "ip", "dials").partition(" packets ")[2].split()[0])
    each = dials / seconds / len(LIBRARIES) / len(ROLES)
    say(f"each client connects {each:.1f} times a second")
    assert 0 < each < 3
    assert "no leader" in attempt(case.binary, "topic", "list", "--bootstrap", site.bootstrap).stderr
    assert last.process.lines("this node knows no leader")
    site.cluster.start()
    site.await_progress()
    site.check_records()
