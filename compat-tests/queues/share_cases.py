"""Fixed requests for the comparison with Kafka. Each table plays in order on a new group, which has three members and
one batch of ten records."""

import time
from collections.abc import Callable
from typing import Any

from harness import until
from raw_members import ACCEPT, CLOSES, GAP, OPENS, REJECT, RELEASE, RENEW, Group, Member

Table = dict[str, Callable[[Group], Any]]
# For a fetch that must get records.
WAITS: dict[str, Any] = {"MaxWaitMs": 20_000, "MinBytes": 1}

HEARTBEATS: Table = {
    "a full heartbeat": lambda g: g.a.heartbeat(),
    "a short heartbeat": lambda g: g.a.heartbeat(SubscribedTopicNames=None),
    "a later member epoch": lambda g: g.a.heartbeat(MemberEpoch=99),
    "a member epoch of -2": lambda g: g.a.heartbeat(MemberEpoch=-2),
    "a second join": lambda g: g.a.heartbeat(MemberEpoch=0),
    "a join without topics": lambda g: g.a.heartbeat(MemberEpoch=0, SubscribedTopicNames=[]),
    "a heartbeat without a member id": lambda g: g.a.heartbeat(MemberId=""),
    "a heartbeat without a group id": lambda g: g.a.heartbeat(GroupId=""),
    "a heartbeat with an empty rack": lambda g: g.a.heartbeat(RackId=""),
    "a heartbeat of an unknown member": lambda g: g.a.heartbeat(MemberId="other"),
    "a heartbeat for an unknown group": lambda g: g.a.heartbeat(GroupId="unknown")["ErrorCode"],
    "an unknown member leaves": lambda g: g.a.heartbeat(MemberId="other", MemberEpoch=-1),
    "a rack": lambda g: g.a.heartbeat(RackId="rack"),
    "the members": lambda g: g.describe(IncludeAuthorizedOperations=True),
    "the members of unknown groups": lambda g: g.describe(GroupIds=["unknown", ""]),
    "the list of groups": lambda g: g.ask("ListGroups", 5, TypesFilter=["share"], StatesFilter=["stable"]),
    "as a classic group": lambda g: g.ask("DescribeGroups", 6, Groups=[g.name]),
    "as a consumer group": lambda g: g.ask("ConsumerGroupDescribe", 0, GroupIds=[g.name]),
    "its committed offsets": lambda g: g.ask("OffsetFetch", 8, Groups=[{"GroupId": g.name}]),
}

SESSIONS: Table = {
    "a fetch for no bytes": lambda g: g.a.fetch(1, MaxBytes=0),
    "a fetch for no records": lambda g: g.a.fetch(0, MaxBytes=1000),
    "a fetch for one byte": lambda g: g.a.fetch(2, MaxBytes=1),
    "a fetch for more bytes than there are": lambda g: g.a.fetch(1, MinBytes=100_000, MaxWaitMs=100),
    "a later session epoch": lambda g: [g.a.fetch(1, ShareSessionEpoch=99), g.a.acknowledge(ShareSessionEpoch=99)],
    "an unknown session": lambda g: [g.a.fetch(1, MemberId="other"), g.a.acknowledge(MemberId="other")],
    "an unknown session closes": lambda g: g.a.acknowledge(MemberId="other", ShareSessionEpoch=CLOSES),
    "a fetch without ids": lambda g: [g.a.fetch(1, MemberId=""), g.a.fetch(1, GroupId=None)],
    "ShareAcknowledge opens": lambda g: g.a.acknowledge(ShareSessionEpoch=OPENS),
    "an opening fetch acknowledges": lambda g: g.a.fetch(1, [(0, 0, [ACCEPT])], ShareSessionEpoch=OPENS),
    "a session opens again": lambda g: [g.a.fetch(1, ShareSessionEpoch=OPENS), g.a.acknowledge([(0, 0, [ACCEPT])])],
    "a member that has left": lambda g: [g.a.heartbeat(MemberEpoch=-1), g.a.fetch(1, [(1, 1, [ACCEPT])])],
    "an unknown partition": lambda g: g.c.fetch(1, partition=7, ShareSessionEpoch=OPENS),
    "an unknown topic": lambda g: g.c.fetch(1, topic=7, ShareSessionEpoch=OPENS),
    "the rest of a batch": lambda g: g.b.fetch(1, ShareAcquireMode=0),
    "a fetch closes": lambda g: [g.a.fetch(1, [(2, 2, [ACCEPT])], ShareSessionEpoch=CLOSES), g.b.fetch(1, **WAITS)],
    "another connection fetches": lambda g: Member(g, "b").fetch(0, ShareSessionEpoch=g.b.session_epoch),
}

ACKNOWLEDGEMENTS: Table = {
    "nothing was delivered": lambda g: g.a.acknowledge([(0, 0, [ACCEPT])]),
    "two members fetch": lambda g: [g.a.fetch(5), g.b.fetch(2)],
    "another member's record": lambda g: g.a.acknowledge([(4, 5, [ACCEPT])]),
    "beyond the delivered records": lambda g: g.b.acknowledge([(6, 20, [ACCEPT])]),
    "descending": lambda g: [g.a.acknowledge([(1, 0, [ACCEPT])]), g.a.acknowledge([(2, 2, [GAP]), (1, 1, [GAP])])],
    "overlapping": lambda g: g.a.acknowledge([(0, 2, [ACCEPT]), (1, 3, [ACCEPT])]),
    "wrong types": lambda g: [g.a.acknowledge([(0, 2, types)]) for types in ([], [5], [-1], [ACCEPT, ACCEPT])],
    "of an unknown partition": lambda g: g.a.acknowledge([(0, 0, [ACCEPT])], partition=7),
    "of an unknown topic": lambda g: g.a.acknowledge([(0, 0, [ACCEPT])], topic=7),
    "a renewal without its flag": lambda g: g.a.acknowledge([(0, 0, [RENEW])], IsRenewAck=False),
    "twice, above the start": lambda g: [g.a.acknowledge([(1, 1, [ACCEPT])]) for _ in range(2)],
    "twice, at the start": lambda g: [g.a.acknowledge([(0, 0, [GAP])]) for _ in range(2)],
    "a fetch gets what it releases": lambda g: [g.c.fetch(3), g.a.fetch(1, [(2, 3, [RELEASE, REJECT])], **WAITS)],
    "renewals are turned off": lambda g: g.configure({"share.renew.acknowledge.enable": "false"}),
    "a forbidden renewal": lambda g: g.a.acknowledge([(4, 4, [RENEW])]),
    "a renewal that fetches": lambda g: g.a.fetch(1, [(4, 4, [RENEW])]),
}

LOCKS: Table = {
    "short locks": lambda g: g.configure({"share.record.lock.duration.ms": 4000}),
    "all records are locked": lambda g: [g.a.fetch(10), g.a.acknowledge([(2, 9, [ACCEPT])])],
    "half of the time passes": lambda g: time.sleep(2),
    "one lock is renewed": lambda g: g.a.acknowledge([(0, 0, [RENEW])]),
    "the other expires": lambda g: g.b.fetch(10, **WAITS),
    "both are accepted": lambda g: [g.a.acknowledge([(at, at, [ACCEPT])]) for at in (1, 0)],
    "a connection closes": lambda g: g.b.reconnect(),
    "its lock has ended": lambda g: g.a.fetch(10, MaxWaitMs=3000, MinBytes=1),
}

LIMITS: Table = {
    "few locks": lambda g: g.configure({"share.partition.max.record.locks": 100}),
    "a large batch": lambda g: g.produce(range(140)),
    "the limit is inside a batch": lambda g: len(g.a.fetch(500, ShareAcquireMode=0)["acquired"]),
    "more records": lambda g: g.produce(range(10)),
    "the locks are used up": lambda g: g.b.fetch(1),
    "only the first record is slow": lambda g: g.a.acknowledge([(1, 99, [ACCEPT])]),
    "behind a slow record": lambda g: g.b.fetch(1)["acquired"],
}

ADMINISTRATION: Table = {
    "the lag before any acknowledgement": lambda g: g.offsets()[0]["Lag"],
    "with members": lambda g: [g.reset(0), g.delete_offsets(), g.delete()],
    "all leave": lambda g: [g.leave(), g.describe()],
    "offsets of what is unknown": lambda g: [g.offsets("unknown"), g.offsets(GroupId="unknown")],
    "offsets of an unknown partition": lambda g: g.offsets(partition=7),
    "all offsets of an unknown group": lambda g: g.offsets(GroupId="unknown", Topics=None),
    "a reset of what is unknown": lambda g: [g.reset(0, "unknown"), g.reset(0, partition=7)],
    "a reset creates a group": lambda g: [g.reset(1, GroupId="new"), g.describe(GroupIds=["new"])],
    "a reset of an unknown topic in an unknown group": lambda g: g.reset(1, "unknown", GroupId="newer"),
    "a reset beyond the end": lambda g: g.reset(50),
    "the lag beyond the end": lambda g: g.offsets()[0]["Lag"],
    "a reset to -1": lambda g: [g.reset(-1), g.offsets()],
    "a reset": lambda g: [g.reset(4), g.offsets(Topics=None)],
    "a fetch after it": lambda g: [g.a.join(), g.a.fetch(2, **WAITS), g.a.acknowledge([(4, 5, [ACCEPT])]), g.leave()],
    "without a group id": lambda g: [g.reset(0, GroupId=""), g.delete_offsets(GroupId="")],
    "offsets without a group id": lambda g: g.offsets(GroupId=""),
    "unknown offsets are deleted": lambda g: [g.delete_offsets("unknown"), g.delete_offsets(GroupId="unknown")],
    "offsets are deleted twice": lambda g: [g.delete_offsets(), g.delete_offsets(), g.offsets(Topics=None)],
    "the group is deleted twice": lambda g: [g.delete(), g.delete(), g.describe()],
}

LETTERS: Table = {
    "a record with a header": lambda g: g.produce(["value"], key=b"key", headers={"own": b"header"}),
    "it is rejected": lambda g: [g.a.fetch(11), g.a.acknowledge([(10, 10, [REJECT])])],
    "its letter": lambda g: [(key, value, headers[-6:]) for key, value, headers in until("a letter", g.letters)],
    "its own headers": lambda g: g.letters()[0][2][:-6],
}

TABLES = [HEARTBEATS, SESSIONS, ACKNOWLEDGEMENTS, LOCKS, LIMITS, ADMINISTRATION, LETTERS]

# The rule of docs/reference/queues.md, Katomic's result, and Kafka's.
DIFFERENCES: dict[str, tuple[str, object, object]] = {
    "a heartbeat for an unknown group": ("Errors", "UNKNOWN_MEMBER_ID", "GROUP_ID_NOT_FOUND"),
    "offsets without a group id": ("Errors", "INVALID_GROUP_ID", "UNKNOWN"),
    "another connection fetches": (
        "Sessions",
        {"refused": "SHARE_SESSION_NOT_FOUND", "acquired": []},
        {"acquired": []},
    ),
    "the limit is inside a batch": ("Locks", 100, 150),
    "behind a slow record": ("Locks", [(100, 1)], []),
    "the lag before any acknowledgement": ("Offsets", 10, -1),
    "the lag beyond the end": ("Offsets", 0, -40),
    "its own headers": ("Letters", [("own", b"header")], []),
}
