"""What `katomic relay status` and the nodes tell of a relay, and how the nodes keep its position."""

import json
import re
import struct
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition
from harness import HTTP, attempt, page, request
from harness.wire import one_partition, string, to_node
from pytest import mark, raises
from relayed import COLUMNS, TOPIC, Outbox

pytestmark = [mark.stage("relay-gaps"), mark.extended, mark.needs("postgresql")]
GROUP = "katomic-relay-orders"


def await_metric(outbox, state, cause=""):
    def matches():
        labels = re.findall(
            r"^katomic_relay_state{(.*)} 1$", page(outbox.cluster.leader().admin, "/metrics") or "", re.MULTILINE
        )
        return any(f'state="{state}"' in it and f'cause="{cause}"' in it for it in labels)

    outbox.case.wait(f"the metric for {state}", matches)


def test_status_and_a_metric_show_the_state_the_cause_and_the_slots_bytes(case):
    outbox = Outbox(case, settings=["auto.create.topics.enable=false"]).create()
    assert outbox.status()["state"] == "absent"
    outbox.add()
    relay, began = outbox.start(), time.time()
    status = outbox.await_state("waiting")
    assert status["cause"] == "katomic" and f"the topic {TOPIC} does not exist" in status["note"]
    await_metric(outbox, "waiting", "katomic")
    assert outbox.cluster.leader().metric("katomic_relay_retained_bytes{.*}") > 0 < status["retained_bytes"]
    # A further report does not make the delay look short.
    time.sleep(12)
    assert outbox.status()["delay_seconds"] >= time.time() - began - 2
    outbox.cluster.cli("topic", "create", TOPIC)
    assert outbox.await_state("running")["tables"] == ["public.outbox"]
    await_metric(outbox, "running")

    reserve = outbox.start()
    case.wait("the reserve", lambda: reserve.lines("stays in reserve"))
    time.sleep(1)
    assert outbox.status()["state"] == "running"
    outbox.sql("INSERT INTO outbox (aggregatetype) VALUES (E'a b\\x1b')")
    case.checks.remove(reserve.check_running)
    outbox.last_words(relay, "no valid name")
    case.wait("the reserve's stop", reserve.ended)
    shown = outbox.command("status", "orders").stdout
    assert re.search(r"state: +stopped\ncause: .*`outbox.event.a b\\u\{1b}`", shown), shown
    await_metric(outbox, "stopped", "bad_row")

    outbox.sql("SELECT pg_drop_replication_slot('orders')")
    status = outbox.status()
    assert (status["state"], status["cause"]) == ("stopped", "gap") and "--at slot" in status["remedy"]
    outbox.server.stop()
    assert outbox.status()["state"] == "unknown"


def test_no_tool_resets_a_position_and_the_refusal_names_the_way_to_send_rows_again(case):
    outbox = Outbox(case, nodes=3, settings=[HTTP]).create(f"{COLUMNS}, number serial")
    outbox.add(9)
    relay = outbox.start()
    outbox.check_exact()
    outbox.end(relay)
    outbox.cluster.transfer(outbox.cluster.follower())
    write = json.dumps({"offsets": [{"group": GROUP, "topic": "katomic-relay", "partition": 0, "offset": 0}]})
    status, answer = request(outbox.cluster.follower().http, "POST /v1/atomic", write, kind="application/json")
    assert status == 409 and "kept offset" in answer
    deletion = attempt(case.binary, "topic", "delete", "katomic-relay", "-b", outbox.cluster.bootstrap)
    assert "kept offsets" in deletion.stderr
    with Consumer({**outbox.client, "group.id": GROUP}) as consumer, raises(KafkaException, match="POLICY"):
        consumer.commit(offsets=[TopicPartition("katomic-relay", 0, 0)], asynchronous=False)
    reset = "group", "reset", GROUP, "--all-topics", "--to", "@-1h", "--execute", "-b", outbox.cluster.bootstrap
    refused = attempt(case.binary, *reset)
    assert refused.returncode == 1, refused
    outbox.go_on_as(
        refused.stderr.replace("init NAME", "init orders").replace("COLUMN", "number").replace("VALUE", "8")
    )
    outbox.sent += outbox.sent[7:]
    outbox.start()
    outbox.check_exact()


def test_only_a_position_that_no_newer_relay_has_written_is_replaced(case):
    outbox = Outbox(case).create()
    outbox.add()

    def overwrite(metadata):
        """Sends InitProducerId, AddOffsetsToTxn, TxnOffsetCommit and EndTxn. librdkafka would append a zero byte."""
        with to_node(outbox.cluster.nodes[0], tls=False) as node:
            id_, group = string("other"), string(GROUP)
            producer = node.request(22, 1, id_ + struct.pack(">i", 60_000))[6:]
            offset = one_partition("katomic-relay") + struct.pack(">q", 0) + string(metadata)
            for key, body in (25, producer + group), (28, group + producer + offset), (26, producer + b"\1"):
                assert node.request(key, 1, id_ + body).endswith(b"\0\0")

    overwrite('{"kept":true,"version":3}')
    assert "--at" not in outbox.last_words(outbox.start(), "A newer relay has written it")
    assert "A newer relay" in outbox.refusal("init", "orders", "--at", "slot")
    overwrite("")
    outbox.go_on_as(outbox.last_words(outbox.start(), "it was reset"))
    outbox.start()
    outbox.check_exact()


@mark.long
def test_a_position_outlasts_the_retention_of_offsets_so_that_init_cannot_pass_a_gap(case):
    settings = ["offsets.retention.minutes=1", "offsets.retention.check.interval.ms=1000"]
    outbox, case.patience = Outbox(case, settings=settings).create(), 180
    with Consumer({**outbox.client, "group.id": "ordinary"}) as consumer:
        consumer.commit(offsets=[TopicPartition("katomic-relay", 0, 0)], asynchronous=False)
    outbox.sql("SELECT pg_drop_replication_slot('orders')")
    outbox.add()
    case.wait("an ordinary offset to expire", lambda: "ordinary" not in outbox.cluster.cli("group", "list"), 1)
    assert "has its position already" in outbox.init()
    outbox.last_words(outbox.start(), "no slot orders")
