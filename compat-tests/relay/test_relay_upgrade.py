"""A relay of an earlier release is replaced while rows are written, before or after the nodes."""

import threading
from concurrent.futures import ThreadPoolExecutor

from harness import say
from harness.plugin import RELEASES
from pytest import mark
from relayed import Outbox

WITHOUT_RELAY = "11dadd3", "97f757c", "940c7345", "e1cf40b1", "e5176cce", "e95ad120"


def write(outbox, done):
    while not done.wait(0.01):
        outbox.add()


@mark.stage("upgrade")
@mark.full
@mark.needs("postgresql")
@mark.parametrize("old", [it for it in RELEASES if it.values[0] not in WITHOUT_RELAY], indirect=True)
@mark.parametrize("is_first", [True, False], ids=["relay_first", "nodes_first"])
def test_the_relay_goes_on_exactly_from_the_position_of_an_earlier_one(case, old, is_first):
    new, case.binary = case.binary, old
    outbox, done = Outbox(case, nodes=3).create(), threading.Event()

    def await_rows(step):
        count = len(outbox.sent) + 30
        case.wait(f"more rows after {step}", lambda: len(outbox.values()) >= count, 0.2)

    def replace(relay, program, gently):
        case.binary = program
        assert "has its position already" in outbox.init()
        reserve = outbox.start()
        case.wait("the reserve", lambda: reserve.lines("stays in reserve"))
        case.checks.remove(relay.check_running)
        relay.stop(30) if gently else relay.kill()
        await_rows(f"the change to the relay of {program}")
        return reserve

    with ThreadPoolExecutor(1) as threads:
        writer = threads.submit(write, outbox, done)
        try:
            relay = outbox.start()
            await_rows("the start")
            if is_first:
                relay = replace(relay, new, gently=False)
            leader = outbox.cluster.leader()
            for node in sorted(outbox.cluster.nodes, key=lambda it: it is leader):
                node.stop()
                node.program = [new]
                node.start().ready("ready?in_sync=true")
                await_rows(f"the upgrade of node {node.id}")
            replace(relay, new, gently=True)
        finally:
            done.set()
    writer.result()
    outbox.check_exact()
    assert outbox.await_state("running")["tables"] == ["public.outbox"]
    say(f"{len(outbox.sent)} rows arrived once and in order")
