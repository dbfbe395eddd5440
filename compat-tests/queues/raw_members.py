"""A share group's members and administrator, who send one request for each call."""

import time
from collections.abc import Sequence
from typing import Any

from confluent_kafka import KafkaError
from harness import until
from raw_requests import Connection, Struct
from share_setup import Queue

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPENS, CLOSES = 0, -1
# The first offset, the last offset, and one type for all or one for each.
Acks = Sequence[tuple[int, int, Sequence[int]]]
# Kafka ends a session in the background, and no request shows when.
SETTLE_SECONDS = 0.5
# Texts, and what each broker chooses for itself.
NOT_COMPARED = ("Message", "Epoch", "TopicId", "CurrentLeader", "NodeEndpoints", "ThrottleTimeMs", "Records")


def plain(value: Any, name: str = "") -> Any:
    """Returns what is compared of a response, with the names of its errors. Clients read no more of a failed part."""
    if isinstance(value, list):
        return sorted(map(plain, value), key=str)
    if isinstance(value, dict):
        if value.get("ErrorCode"):
            value = {key: it for key, it in value.items() if key.endswith("ErrorCode")}
        return {key: plain(it, key) for key, it in value.items() if not key.endswith(NOT_COMPARED)}
    return KafkaError(value).name() if name.endswith("ErrorCode") and value else value


class Member:
    def __init__(self, group: Group, name: str) -> None:
        self.group, self.connection = group, Connection(group.address)
        self.ids, self.member_epoch, self.session_epoch = {"GroupId": group.name, "MemberId": name}, 0, OPENS

    def heartbeat(self, **fields: Any) -> Any:
        usual = {**self.ids, "MemberEpoch": self.member_epoch, "SubscribedTopicNames": [self.group.name]}
        response = self.connection.ask("ShareGroupHeartbeat", 1, **usual | fields)
        if not response["ErrorCode"]:
            self.member_epoch = max(response["MemberEpoch"], 0)
        return plain(response)

    def join(self) -> Any:
        return until("an assignment", lambda: (self.heartbeat().get("Assignment") or {}).get("TopicPartitions"))

    def reconnect(self) -> None:
        self.connection.close()
        self.connection, self.session_epoch = Connection(self.group.address), OPENS

    def fetch(self, count: int, acks: Acks = (), **fields: Any) -> Struct:
        limits = {"MaxRecords": count, "BatchSize": count, "MaxBytes": count and 1 << 20, "ShareAcquireMode": 1}
        return self.exchange("ShareFetch", acks, **limits | fields)

    def acknowledge(self, acks: Acks = (), **fields: Any) -> Struct:
        return self.exchange("ShareAcknowledge", acks, **fields)

    def exchange(self, api: str, acks: Acks, partition: int = 0, topic: int = 0, **fields: Any) -> Struct:
        """Returns the errors, and under `acquired` each offset with its delivery count."""
        batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, types in acks]
        parts = [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]
        request: Struct = {**self.ids, "Topics": [{"TopicId": topic or self.group.topic_id, "Partitions": parts}]}
        request |= {"ShareSessionEpoch": self.session_epoch, "IsRenewAck": any(RENEW in it[2] for it in acks), **fields}
        response = self.connection.ask(api, 2, **request)
        if response["ErrorCode"]:
            return {"refused": plain(response)["ErrorCode"], "acquired": []}
        self.session_epoch = request["ShareSessionEpoch"] + 1
        result: Struct = {"acquired": []}
        for part in (part for topic in response["Responses"] for part in topic["Partitions"]):
            result |= {name: it for name, it in plain(part).items() if name.endswith("ErrorCode") and it}
            for it in part.get("AcquiredRecords", []):
                result["acquired"] += [
                    (at, it["DeliveryCount"]) for at in range(it["FirstOffset"], it["LastOffset"] + 1)
                ]
        return result


class Group(Queue):
    def __init__(self, address: str, name: str, settings: Struct) -> None:
        super().__init__(address, name, settings)
        self.connection = Connection(address)
        self.topic_id = self.connection.ask("Metadata", 12, Topics=[{"Name": name}])["Topics"][0]["TopicId"]
        # Kafka creates its coordinator's topic on this request.
        self.ask("FindCoordinator", 4, CoordinatorKeys=[name])
        self.members = self.a, self.b, self.c = Member(self, "a"), Member(self, "b"), Member(self, "c")

    def open(self) -> None:
        """Joins with all members, and opens their sessions and the queue, which must have no records."""
        for member in self.members:
            member.join()
            member.fetch(1)
        until("the queue", lambda: self.a.fetch(1, MaxWaitMs=300, MinBytes=1) == {"acquired": []})

    def leave(self) -> list[Any]:
        """Kafka's fetches ignore a reset unless the members' connections have closed."""
        responses = [(it.acknowledge(ShareSessionEpoch=CLOSES), it.heartbeat(MemberEpoch=-1)) for it in self.members]
        for member in self.members:
            member.reconnect()
        time.sleep(SETTLE_SECONDS)
        return responses

    def ask(self, api: str, version: int, **fields: Any) -> Any:
        return plain(self.connection.ask(api, version, **fields))

    def describe(self, **fields: Any) -> Any:
        return self.ask("ShareGroupDescribe", 1, **{"GroupIds": [self.name], **fields})["Groups"]

    def offsets(self, topic: str = "", partition: int = 0, **fields: Any) -> Any:
        asked = {"GroupId": self.name, "Topics": [{"TopicName": topic or self.name, "Partitions": [partition]}]}
        group = self.ask("DescribeShareGroupOffsets", 1, Groups=[asked | fields])["Groups"][0]
        return group["ErrorCode"] or [part for it in group["Topics"] for part in it["Partitions"]]

    def reset(self, start: int, topic: str = "", partition: int = 0, **fields: Any) -> Any:
        topics = [
            {"TopicName": topic or self.name, "Partitions": [{"PartitionIndex": partition, "StartOffset": start}]}
        ]
        return self.ask("AlterShareGroupOffsets", 0, **{"GroupId": self.name, "Topics": topics, **fields})

    def delete_offsets(self, topic: str = "", **fields: Any) -> Any:
        topics = [{"TopicName": topic or self.name}]
        return self.ask("DeleteShareGroupOffsets", 0, **{"GroupId": self.name, "Topics": topics, **fields})

    def delete(self) -> Any:
        return self.ask("DeleteGroups", 2, GroupsNames=[self.name])
