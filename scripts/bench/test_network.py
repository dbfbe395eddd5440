"""Checks the limited links that the benchmark and the tests of moved readers rely on."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

from harness.network import Network
from links import Links
from pytest import mark, raises
from wide import Site

pytestmark = [
    mark.stage(
        "limited-links",
        shows="The bandwidth limits and cuts of the harness's network hold. The benchmark limits what its nodes and "
        "clients receive.",
    ),
    mark.full,
    mark.needs("root", "ip", "nft", "openssl"),
]
MEGABYTE = 1_000_000


def connect(client, server):
    with server.entered(), socket.create_server((server.address, 0)) as listener, client.entered():
        near = client.case.enter_context(socket.create_connection(listener.getsockname(), timeout=2))
        near.settimeout(60)
        return near, client.case.enter_context(listener.accept()[0])


def seconds_for_a_megabyte(client, server):
    (near, far), began = connect(client, server), time.monotonic()
    with ThreadPoolExecutor() as pool, near.makefile("rb") as stream:
        pool.submit(far.sendall, bytes(MEGABYTE))
        assert len(stream.read(MEGABYTE)) == MEGABYTE
    return time.monotonic() - began


def test_limits_hold_for_hosts_and_not_for_the_test(case):
    network = Network(case)
    client, server = network.host(), network.host()
    for end in connect(client, server):
        assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 5) == b"cubic"
    for limit in server.limit_sending, client.limit_receiving:
        limit(8)
        assert seconds_for_a_megabyte(client, server) > 0.95
        limit(None)
    seconds_for_a_megabyte(network.tester, server)
    assert server.sent_bytes() // MEGABYTE == client.received_bytes() // MEGABYTE == 2


def test_a_limited_link_receives_one_link_from_all_senders_together(case):
    network = Network(case)
    receiver, first, second = (network.host() for _ in range(3))
    for host in receiver, first, second:
        host.limit_link(8)
    from_first, began = receiver.count_from([first]), time.monotonic()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda sender: seconds_for_a_megabyte(receiver, sender), (first, second)))
    assert time.monotonic() - began > 1.9
    assert (from_first() // MEGABYTE, receiver.received_bytes() // MEGABYTE) == (1, 2)
    assert seconds_for_a_megabyte(network.host(), receiver) > 0.95


def test_limit_nodes_leaves_receiving_unlimited(case):
    network = Network(case)
    node, client = network.node_host(), network.host()
    # A megabyte would take 20 s, and its acknowledgements fit into the burst.
    network.limit_nodes(0.4)
    assert seconds_for_a_megabyte(node, client) < 10


def test_the_benchmark_limits_what_each_node_and_each_consumer_receives(case):
    network, links = Network(case), Links(megabits=8)
    site = Site(network, links, 3, "katomic", case.binary)
    site.create("backlog", 6, 30 * MEGABYTE)
    assert sum(count() for count in site.from_peers) // (30 * MEGABYTE) == 2, "each record went to two followers"
    site.limit(links.queue_ms)
    unlimited = network.host()
    for host in site.hosts[0], site.readers[-1], site.writers:
        assert seconds_for_a_megabyte(host, unlimited) > 0.95
    with site.clients(site.readers, "read", "backlog") as readers:
        readers(2)
        case.wait("records on two hosts", lambda: all(it.received_bytes() > MEGABYTE for it in site.readers[:2]))
    assert site.readers[2].received_bytes() < 10_000


@mark.parametrize(("reject", "error"), [(False, TimeoutError), (True, ConnectionRefusedError)])
def test_a_cut_parts_only_its_two_hosts(case, reject, error):
    network = Network(case)
    client, other, server = (network.host() for _ in range(3))
    network.cut(client, server, reject)
    with raises(error):
        connect(client, server)
    connect(other, server)
    network.heal()
    connect(client, server)


def test_a_cluster_serves_a_host_with_tls(case):
    network = Network(case)
    cluster, client = network.cluster(tls=True).start(), network.host()
    network.limit_nodes(80)
    cluster.cli("topic", "create", "orders", "--tls-ca", "ca.pem")
    cluster.transfer(cluster.follower())
    with client.entered():
        case.wait("the topic", lambda: "orders" in cluster.cli("topic", "list", "--tls-ca", "ca.pem"))
    assert cluster.leader().metric(r"katomic_\S+") > 0
