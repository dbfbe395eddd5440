"""Katomic with the steps of a restart that `harness.kafka.Kafka` has, and topics on either."""

from collections.abc import Sequence

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from harness import Case, Cluster, addresses, expect, until
from records import client_config

STOP_SECONDS = 20


class Katomic:
    """Its nodes start as the README's does: with addresses and a data directory."""

    def __init__(self, case: Case, count: int, settings: Sequence[str], relayed: bool) -> None:
        self.cluster = Cluster(case, count, settings)
        self.start, self.await_successor = self.cluster.start, self.cluster.leader
        self.upstream = self.cluster.bootstrap
        self.bootstrap = addresses(case.ports(count)) if relayed else self.upstream
        for node, advertised in zip(self.cluster.nodes, self.bootstrap.split(","), strict=True):
            node.flags = ["--advertise-kafka-addr", advertised] if relayed else []

    def stop_leader(self, planned: bool) -> None:
        if planned:
            expect("the exit code after SIGTERM", self.cluster.leader().stop(STOP_SECONDS), 0)
        else:
            self.cluster.leader().kill()


def create_topics(case: Case, bootstrap: str, topics: list[NewTopic]) -> None:
    admin = AdminClient(client_config(bootstrap))
    for created in admin.create_topics(topics, request_timeout=case.patience).values():
        # The cluster is new, so this error is the answer to a retry.
        if (error := created.exception()) and error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
            raise error

    def are_led() -> bool:
        found = admin.list_topics(timeout=10).topics
        return all(partition.leader >= 0 for it in topics for partition in found[it.topic].partitions.values())

    until("the new topics to have leaders", are_led, case.patience, ignore=(KafkaException, KeyError))
