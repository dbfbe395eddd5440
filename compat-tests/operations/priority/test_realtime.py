"""A node with real-time threads still notices that its other threads lack CPU time, and says if it gets no priority."""

import os
from pathlib import Path

from harness import Node
from pytest import mark

REALTIME = ["katomic.threads.realtime=true"]
pytestmark = [
    mark.stage(
        "realtime",
        shows="A node with real-time threads notices that its other threads lack CPU time, and warns if it gets no "
        "priority.",
    ),
    mark.extended,
    mark.needs("root", "taskset", "prlimit", "setpriv"),
]


def test_a_niced_node_beside_busy_loops_is_unfit(case):
    on_one_core = ["taskset", "-c", min(os.sched_getaffinity(0))]
    node = Node(case, REALTIME).start()
    threads = [int(thread) for thread in os.listdir(f"/proc/{node.pid}/task")]
    assert any(os.sched_getscheduler(thread) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR for thread in threads)
    node.kill()
    node.program = [*on_one_core, "nice", "-n", 19, *node.program]
    node.start()
    # Where each session is scheduled as a group, only the group's own nice value counts against other sessions.
    if (group := Path(f"/proc/{node.pid}/autogroup")).exists():
        group.write_text("19")
    for number in range(2):
        case.spawn(f"loop-{number}", [*on_one_core, "sh", "-c", "while :; do :; done"])
    case.spawn("load", [case.binary, "bench", "--seconds=60", "--bootstrap", node.kafka])
    case.wait("the verdict", lambda: node.process.lines("unfit to lead"), every=1)
    assert "cpu_starved" in node.process.lines("unfit to lead")[0]


def test_a_node_that_gets_no_priority_warns(case):
    node = Node(case, REALTIME)
    node.program = ["prlimit", "--rtprio=0", "setpriv", "--bounding-set=-sys_nice", *node.program]
    [line] = node.start().process.lines("katomic.threads.realtime has no effect")
    assert "WARN" in line
