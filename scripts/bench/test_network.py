"""Checks the limited links that the benchmark and the tests of moved readers rely on."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

from harness.network import Network
from pytest import mark, raises

pytestmark = [mark.stage("limited-links"), mark.full, mark.needs("root", "ip", "nft", "openssl")]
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
