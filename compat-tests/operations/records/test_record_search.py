"""The records of the status page at their limits: much data, many partitions, and little memory."""

import itertools
import json
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

from confluent_kafka import Producer
from harness import REGISTRY, Node, request, say, until
from harness.processes import memory_mib
from pytest import mark

pytestmark = [mark.full, mark.profile("release")]

MIB, SHOWN, BUSY = 1 << 20, "katomic.page.records=true", 503
CLIENTS = 16


def get(node, route, **parameters):
    """Returns the status and the body. It repeats a request while the node is busy."""

    def attempt():
        status, body = request(node.admin, f"GET /v1/overview/{route}?{urlencode(parameters)}")
        node.check_running()
        return status != BUSY and (status, body)

    return until("a free reader", attempt, 300)


def records(node, **parameters):
    status, body = get(node, "records", **parameters)
    assert status == 200, (parameters, body)
    return json.loads(body)


def pages(node, **parameters):
    cursor = ""
    while cursor is not None:
        page = records(node, **parameters, cursor=cursor)
        cursor = page["cursor"]
        yield page


def rows_of(responses):
    return [row for page in responses for row in page["records"]]


def places_of(responses):
    return [(row["partition"], row["offset"]) for row in rows_of(responses)]


def producer_of(node, codec="none"):
    sizes = {"message.max.bytes": 300 * MIB, "queue.buffering.max.kbytes": 300 << 10, "linger.ms": 50}
    delivery = {"enable.idempotence": True, "delivery.report.only.error": True, "compression.type": codec}
    return Producer({"bootstrap.servers": node.kafka} | sizes | delivery)


def send(producer, topic, messages):
    """Stores messages, each the keywords of `produce`."""
    errors = []
    for message in messages:
        while True:
            try:
                producer.produce(topic, **message, on_delivery=lambda error, _: errors.append(error))
                break
            except BufferError:
                producer.poll(0.01)
    assert producer.flush(300) == 0 and not any(errors), errors[:3]


def commit_times(producer, is_done):
    """Runs small transactions, and returns the milliseconds of each commit."""
    times = []
    while not times or not is_done():
        producer.begin_transaction()
        producer.produce("commits", b"shipped", partition=0)
        producer.flush(60)
        began = time.perf_counter()
        producer.commit_transaction(60)
        times.append(1000 * (time.perf_counter() - began))
        time.sleep(0.002)
    return times


def after(seconds):
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() > deadline


def search_for(seconds, search, responses):
    """Continues a search, and returns how long that took."""
    began, is_over = time.monotonic(), after(seconds)
    for page in search:
        responses.append(page)
        if is_over():
            break
    return time.monotonic() - began


@mark.stage("search", mib=(10_240, 80), shows="A search of 10 GiB at most doubles the commit p50.")
@mark.alone
def test_a_long_search_shows_its_progress_and_at_most_doubles_the_commit_time(case, size):
    node = Node(case, [SHOWN]).start()
    node.cli("topic", "create", "orders", "--partitions", 4)
    node.cli("topic", "create", "commits")
    items = [{"sku": f"A-{n}", "count": n, "note": "Leave it at the back door. " * 6} for n in range(20)]
    value, filler = json.dumps({"items": items}).encode(), producer_of(node)
    count = size.mib * MIB // len(value) + 1
    say(f"writing {count:,} JSON records of {len(value):,} bytes")
    send(filler, "orders", [{"value": b'{"id":"Needle-7"}', "partition": 0}])
    send(filler, "orders", ({"key": str(n), "value": value, "partition": n % 4} for n in range(count)))
    # Otherwise the first windows would measure the writeback.
    os.sync()
    worker = Producer({"bootstrap.servers": node.kafka, "transactional.id": "worker", "linger.ms": 0})
    worker.init_transactions(60)
    commit_times(worker, after(2))

    search, responses = pages(node, topic="orders", q="needle-7"), []
    quiet, beside, seconds = commit_times(worker, after(0.5)), [], 0
    with ThreadPoolExecutor(1) as pool:
        while not responses or responses[-1]["cursor"]:
            window = pool.submit(search_for, 2, search, responses)
            beside += commit_times(worker, window.done)
            seconds += window.result()
            quiet += commit_times(worker, after(0.5))
            say(f"searched {responses[-1]['progress']['covered'] / (count + 1):.0%}")

    for name, times in ("without a search", quiet), ("during the search", beside):
        p50, p99 = statistics.median(times), sorted(times)[len(times) * 99 // 100]
        say(f"{len(times):,} commits {name}: p50 {p50:.2f} ms, p99 {p99:.2f} ms")
    say(f"searched {size.mib:,} MiB in {seconds:.1f} s and {len(responses)} requests: {size.mib / seconds:.0f} MiB/s")
    assert places_of(responses) == [(0, 0)]
    progress = [page["progress"] for page in responses]
    assert {it["covered"] + it["left"] for it in progress} == {count + 1}
    assert progress[-1]["left"] == 0 and progress[-1]["bytes"] >= size.mib * MIB
    for earlier, later in itertools.pairwise([0, *(it["covered"] for it in progress)]):
        assert 0 < (later - earlier) * len(value) <= 70 * MIB
    assert statistics.median(beside) <= 2 * statistics.median(quiet)


@mark.stage("search-partitions", partitions=(10_000, 500), shows="A search of 10,000 partitions misses nothing.")
def test_browsing_searching_and_tailing_many_partitions_miss_and_repeat_nothing(case, size):
    node = Node(case, [SHOWN]).start()
    node.cli("topic", "create", "wide", "--partitions", size.partitions)
    # An idempotent one has only five requests in flight, each for one partition.
    producer, ends = Producer({"bootstrap.servers": node.kafka}), [0] * size.partitions

    def append(partitions, value):
        # Timestamps repeat, and are not in the order of the offsets.
        now, places = int(time.time() * 1000), [(at, ends[at]) for at in partitions]
        send(
            producer,
            "wide",
            ({"value": value, "partition": at, "timestamp": now - at % 7 * ends[at] * 9000} for at in partitions),
        )
        for at in partitions:
            ends[at] += 1
        return places

    def scan(**parameters):
        began, responses = time.monotonic(), list(pages(node, topic="wide", **parameters))
        say(f"{parameters}: {len(responses)} requests in {time.monotonic() - began:.1f} s")
        return sorted(places_of(responses), key=lambda place: place[0])

    needles = append(range(0, size.partitions, 37), "needle")
    stored = needles + append([at for at in range(size.partitions) if at % 10], "hay")
    stored += append(range(0, size.partitions, 3), "hay")
    assert scan(order="oldest") == sorted(stored)
    assert scan(order="newest") == sorted(stored, key=lambda place: (place[0], -place[1]))
    assert scan(q="needle") == needles

    tail = {"topic": "wide", "tail": "true", "from": "end"}
    poll = records(node, **tail)
    assert poll["records"] == []
    few = [range(first, size.partitions, size.partitions // 50) for first in (0, 1, 1)]
    for partitions in *few, range(size.partitions), [], [size.partitions - 1]:
        written = append(partitions, "new")
        poll = records(node, **tail, cursor=poll["cursor"])
        seen = places_of([poll])
        assert len(seen) == len(set(seen) & set(written))
        assert seen if len(written) > 100 else len(seen) == len(written)
        assert poll["skipped"] == len(written) - len(seen)
    node.process.forbid("the node has logged an error", "ERROR", "panicked")


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def framing(node, subject, schema):
    """Registers Protobuf text or an Avro schema, and returns the beginning of its records."""
    kind, text, index = ("PROTOBUF", schema, b"\0") if isinstance(schema, str) else ("AVRO", json.dumps(schema), b"")
    line, body = f"POST /subjects/{subject}/versions", json.dumps({"schemaType": kind, "schema": text})
    node.case.wait("the registry", lambda: request(node.registry, "GET /subjects")[0] == 200)
    status, answer = request(node.registry, line, body, kind="application/json")
    assert status == 200, answer
    return b"\0" + json.loads(answer)["id"].to_bytes(4, "big") + index


def undecodable(node):
    """Returns values by name that would take unbounded time, memory or stack to decode."""

    def record(name, **fields):
        return {"type": "record", "name": name, "fields": [{"name": key, "type": it} for key, it in fields.items()]}

    doubling, nested = record("R0", a="null"), b""
    for level in range(1, 19):
        doubling = record(f"R{level}", a=doubling, **dict.fromkeys("bcd", f"R{level - 1}"))
    for _ in range(20_000):
        nested = b"\x0a" + varint(len(nested)) + nested
    message = framing(node, "m", 'syntax = "proto3"; message M { M m = 1; repeated M all = 2; repeated int64 n = 3; }')
    return {
        "avro-nulls": framing(node, "nulls", {"type": "array", "items": "null"}) + varint(1 << 61) + b"\0",
        "avro-length": framing(node, "text", record("T", text="string")) + varint(1 << 40),
        "avro-depth": framing(node, "list", record("L", next=["null", "L"])) + b"\2" * 500_000 + b"\0",
        "avro-doubling": framing(node, "doubling", doubling),
        "protobuf-depth": message + nested,
        "protobuf-groups": message + b"\x7b" * 500_000,
        "protobuf-length": message + b"\x0a" + varint(1 << 40),
        "protobuf-messages": message + b"\x12\0" * (7 * MIB),
        "protobuf-numbers": message + b"\x1a" + varint(14 * MIB) + b"\1" * (14 * MIB),
    }


def limit_memory(case, node, mib):
    """Makes the node start in a control group of its own, of either version."""
    root = Path("/sys/fs/cgroup")
    is_first_version = (root / "memory/memory.limit_in_bytes").exists()
    group = (root / "memory" if is_first_version else root) / f"katomic-{os.getpid()}"
    group.mkdir()
    case.callback(group.rmdir)
    (group / ("memory.limit_in_bytes" if is_first_version else "memory.max")).write_text(str(mib * MIB))
    node.program = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs"), *node.program]


def check_topic(node, topic, must_fail):
    """Reads a topic that has a hard record between two plain ones."""
    for order in "newest", "oldest":
        first, hard, last = rows_of(pages(node, topic=topic, order=order))
        assert first["value"]["text"] == last["value"]["text"] == "plain", topic
        error = hard["error"] or hard["value"]["error"]
        assert error if must_fail else hard["value"]["is_cut"] or hard["headers_left_out"], topic
    assert [row["offset"] for row in rows_of(pages(node, topic=topic, q="plain")) if row["offset"] != 1] == [2, 0], (
        topic
    )
    status, _ = get(node, "record", topic=topic, partition=0, offset=1, format="auto")
    assert status in (200, 413, 422), topic


@mark.stage(
    "low-memory-records",
    bomb_mib=(250, 20),
    huge_mib=(95, 20),
    large_mib=(15, 1),
    readers=(8, 1),
    shows="A bad or oversized record fails only its row, within 512 MiB.",
)
@mark.needs("root")
def test_a_bad_or_oversized_record_fails_only_its_row_within_512_mib(case, size):
    node = Node(case, [SHOWN, REGISTRY, f"message.max.bytes={100 * MIB}"]).start()
    producers = {codec: producer_of(node, codec) for codec in ("none", "gzip", "snappy", "lz4", "zstd")}
    topics = {}

    def store(topic, codec, must_fail, **message):
        node.cli("topic", "create", topic, "--partitions", 1)
        producers[codec].list_topics(topic, 60)
        send(producers[codec], topic, [{"value": "plain"}, message, {"value": "plain"}])
        topics[topic] = must_fail

    for codec in "gzip", "lz4", "zstd":
        store(f"bomb-{codec}", codec, True, value=bytes(size.bomb_mib * MIB))
    # One on each side of the largest snappy block that the page unpacks.
    for mib in 63, 120:
        store(f"bomb-snappy-{mib}", "snappy", True, value=bytes(min(mib, size.bomb_mib) * MIB))
    store("huge", "none", True, value=bytes(size.huge_mib * MIB))
    for name, value in undecodable(node).items():
        store(name, "zstd", True, value=value)
    store("binary", "none", False, value=b"\xff" * (size.large_mib * MIB))
    store("brackets", "zstd", False, value=b"[" * (size.large_mib * MIB // 2) + b"]" * (size.large_mib * MIB // 2))
    store("headers", "zstd", False, value="x", headers=[("h", b"")] * 100_000)
    producers.clear()

    assert node.stop() == 0
    limit_memory(case, node, 512)
    node.start()
    say(f"{CLIENTS} clients read {len(topics)} topics from a node that has {memory_mib(node.pid):.0f} MiB")
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda it: check_topic(node, *it), sorted([*topics.items()] * size.readers)))
        for rows in pool.map(lambda _: rows_of(pages(node, topic=",".join(topics))), range(size.readers)):
            assert sorted((it["topic"], it["offset"]) for it in rows) == sorted(itertools.product(topics, range(3)))
    send(producer_of(node), "huge", [{"value": "still alive"}])
    say(f"the node's memory peaked at {memory_mib(node.pid, 'VmHWM'):.0f} MiB")
    node.process.forbid("the node has logged an error", "ERROR", "panicked")
