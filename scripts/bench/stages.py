"""What the benchmark measures. Each stage starts its own servers."""

import functools
import os
import shutil
import time
from collections.abc import Callable

import clients
import replay
import servers
import steady
from harness import attempt
from harness.needs import lacks
from rounds import Side
from servers import Katomic, Server, Setup
from stage import Form, Stage

PRODUCERS = (1, 10, 100)
BULK_PRODUCERS = (0, 1, 4)
# Small writes a second, by the number of readers.
READERS = {1: 50, 100: 20, 1000: 2}
# The leader protects a small writer for this many seconds after its last write.
SMALL_WRITER_SECONDS = 5.3
SHAPED_MEGABITS = 500
# Kafka's variant for each durability that both brokers can have.
DURABILITIES = {"both-sync": "fsync", "neither-syncs": "plain"}
CODECS = ("lz4", "zstd")
RATES = {3: (1000, 2500, 5000), 1: (2000, 5000)}
MODES = ("ordered", "deduplicated", "fused", "restartable", "memory", "logged")
ALL_MODES = (
    "outbox.fused.enabled=true",
    "katomic.txn.logged.id.prefixes=logged.",
    "katomic.txn.restartable.id.prefixes=restartable.",
)
# Leaves the mode `memory` its begin markers. Older releases do not know the setting.
WITH_MARKERS = (*ALL_MODES, "katomic.txn.restartable.auto=false")
LOGGED = "--client-prop transactional.id=logged.java"
# Syncs this slow outweigh everything else, so a commit's latency counts its sequential rounds.
COUNTING_SYNC_MS = 20
FAN_OUT_RECORDS, FAN_OUT_PARTITIONS = 128, 64
# The worker's time to find that many partitions, and to become a busy producer.
FAN_OUT_START_SECONDS = 2


def worker(mode: str, rate: int) -> str:
    return f"outbox --mode {mode} --rate {rate} --drain 1"


def with_warm_kafka(stage: Stage, variant: str) -> dict[str, Server]:
    """Starts Katomic and Kafka, warms both up, and compares their transactions."""
    nodes, form = stage.nodes, stage.form
    setup = Setup(nodes, settings=["transaction.version=0"] if variant == "tv1" else [])
    ours, kafka = stage.katomic(setup), stage.stack.enter_context(servers.kafka(nodes, variant, stage.results.out))
    pair: dict[str, Server] = {"katomic": ours, "kafka": kafka}
    workloads = ["txn --producers 10", worker("txn", 1000), "produce --size 100B", "txn"]
    stage.warm_up("the driver", ours, workloads, form.jvm_warmup / 3)
    stage.warm_up("Kafka", kafka, workloads, form.jvm_warmup)
    # One JVM has the cores to itself, and compiles sooner.
    stage.warm_kafka("transactions", stage.side(kafka, workloads[0]), form.first_window / (1 if nodes == 3 else 6))
    for producers in (10, 1):
        transactions(stage, variant, producers, pair)
    return pair


def transactions(stage: Stage, variant: str, producers: int, pair: dict[str, Server]) -> None:
    name, form, stretch = f"{variant}-txn-{producers}", stage.form, stage.form.stretch if stage.nodes == 3 else 1
    ours, kafka = (stage.side(server, f"txn --producers {producers}") for server in pair.values())
    # Ten producers are the workload of the long warm-up.
    if producers != 10:
        stage.warm_kafka(name, kafka, form.window)
    longer = Side(kafka.server, lambda warmup, seconds: kafka.run(stretch * warmup, stretch * seconds))
    sides, warmup = {"katomic": ours, "kafka": longer}, form.warmup + producers // 50
    stage.results.measure(f"{stage.nodes}-{name}", sides, form.rounds, warmup, form.duration)


def against_kafka(stage: Stage, variant: str) -> None:
    """Katomic's usual peer has all rows. That is the tuned Kafka on three nodes, and the plain one on one node."""
    nodes, pair = stage.nodes, with_warm_kafka(stage, variant)
    ours, kafka = pair.values()
    if variant != ("tuned" if nodes == 3 else "plain"):
        return stage.compare(f"{variant}-worker-5000", worker("outbox", 5000), pair)
    if nodes == 3:
        transactions(stage, variant, 100, pair)
    # The highest rate comes first, because it warms Kafka the most.
    for rate in reversed(RATES[nodes]):
        sides = {"ordered": stage.side(ours, worker("outbox", rate)), "txn": stage.side(ours, worker("txn", rate))}
        sides["kafka"] = stage.side(kafka, worker("txn" if nodes == 3 else "outbox", rate))
        stage.measure(f"worker-{rate}", sides)
    bulk(stage, "", pair)
    if nodes == 3:
        shared(stage, pair)


def franz_go(server: Server, flags: str) -> Side:
    return Side(server, functools.partial(clients.franz_go, server, flags))


def beside_bulk(server: Server, producers: int) -> dict[str, Side]:
    """Returns the sides of a small writer beside bulk producers, and of each without the other."""

    def bulk_alone(warmup: float, seconds: float) -> clients.Run:
        time.sleep(max(0, SMALL_WRITER_SECONDS - warmup))
        return clients.franz_go(server, f"-bulk {producers} -rate 0", warmup, seconds)

    both = franz_go(server, f"-bulk {producers}")
    return {"small": franz_go(server, ""), "bulk": Side(server, bulk_alone), "katomic": both}


def shared(stage: Stage, pair: dict[str, Server]) -> None:
    """A small writer beside bulk producers, and its delivery to many readers."""
    for producers in BULK_PRODUCERS[1:]:
        kafka = franz_go(pair["kafka"], f"-bulk {producers}")
        stage.measure(f"beside-{producers}", beside_bulk(pair["katomic"], producers) | {"kafka": kafka})
    for readers in (100, 1000, 1):
        flags = f"-readers {readers} -rate {READERS[readers]}"
        stage.measure(f"readers-{readers}", {label: franz_go(server, flags) for label, server in pair.items()})


def measure_steady(stage: Stage, name: str, sides: dict[str, Side], share: float = 1) -> None:
    seconds = share * stage.form.steady_stretch * stage.form.duration
    stage.results.measure(f"3-{name}", sides, stage.form.rounds, seconds / 12, seconds)


def steady_spreads(stage: Stage) -> None:
    flags = {str(spread): f"-steady {steady.RATE} -spread {spread}" for spread in steady.SPREADS}
    measure_steady(stage, "steady", {name: steady.on_new_cluster(it, stage.results.out) for name, it in flags.items()})


def steady_deletion(stage: Stage) -> None:
    flags = f"-steady {steady.RATE} -delete-mb {stage.form.deleted_mb}"
    # The files go after the first checkpoint, so half a turn is enough.
    measure_steady(stage, "steady-deletion", {"katomic": steady.on_new_cluster(flags, stage.results.out)}, 1 / 2)


def steady_against_kafka(stage: Stage) -> None:
    """The load is lower, so that Kafka does not saturate two cores."""
    flags, out = "-steady 1000 -spread 12", stage.results.out
    server = stage.stack.enter_context(servers.kafka(3, "tuned", out, steady.RETENTION))
    kafka = Side(server, functools.partial(steady.turn, server, flags, out))
    stage.warm_kafka("steady", kafka, stage.form.first_window)
    measure_steady(stage, "steady-kafka", {"katomic": steady.on_new_cluster(flags, out), "kafka": kafka})
    sides = {"katomic": franz_go(stage.katomic(Setup(3)), "-bulk 1"), "kafka": franz_go(server, "-bulk 1")}
    stage.warm_kafka("steady-bulk", sides["kafka"], stage.form.window)
    # Longer turns would fill the disk, because Kafka keeps a deleted topic's files for a while.
    measure_steady(stage, "steady-bulk", sides, 1 / 30)


def sessions(stage: Stage) -> None:
    server, widths = stage.katomic(Setup(3)), {"katomic": 1000, "narrow": 4}
    stage.measure("sessions", {label: franz_go(server, f"-readers 10 -partitions {n}") for label, n in widths.items()})


def distant(stage: Stage) -> None:
    stage.measure("distant", beside_bulk(stage.katomic(Setup(3, round_trip_micros=20_000)), 1), more_warmup=1)


def shaped(stage: Stage) -> None:
    server = stage.stack.enter_context(servers.shaped(SHAPED_MEGABITS, stage.results.out))
    stage.measure("shaped", beside_bulk(server, 1), more_warmup=1)


def limited_links(stage: Stage, has_kafka: bool = True) -> None:
    # --help works without confluent-kafka.
    import wide

    if missing := lacks("root") or lacks("ip") or lacks("nft"):
        raise SystemExit(f"limited networks need {missing}")
    form, programs = stage.form, {"katomic": os.environ["KATOMIC_BIN"]}
    programs |= ({"kafka": ""} if has_kafka else {}) | ({"baseline": form.baseline} if form.baseline else {})
    wide.measure(stage.results, form.links, stage.nodes, programs, form.rounds, form.duration)


def produce(stage: Stage, prefix: str, pair: dict[str, Server]) -> None:
    for size in ("1KiB", "1MB") if stage.nodes == 3 else ("100B", "1KiB", "1MB"):
        stage.compare(f"{prefix}produce-{size}", f"produce --size {size} --max-bytes 100GB", pair)


def bulk(stage: Stage, prefix: str, pair: dict[str, Server]) -> None:
    produce(stage, prefix, pair)
    stage.compare(f"{prefix}consume", f"consume --bytes {stage.form.consume_mb}MB", pair)
    stage.note(f"{prefix}memory", {label: {"mib": server.resident_mib()} for label, server in pair.items()})


def equal_durability(stage: Stage) -> None:
    """Compares the brokers when both sync before they acknowledge, and when neither does."""
    for name, variant in DURABILITIES.items():
        setup, out = Setup(1, has_fsync=variant == "fsync"), stage.results.out
        with servers.katomic(setup, out) as ours, servers.kafka(1, variant, out) as kafka:
            pair, work = {"katomic": ours, "kafka": kafka}, worker("outbox", RATES[1][0])
            for label, server in pair.items():
                stage.warm_up(label, server, [worker("outbox", RATES[1][-1])], stage.form.jvm_warmup / 4)
            # The worker comes first, so that it does not meet the removal of the producers' topics.
            stage.compare(f"{name}-worker", work, pair)
            produce(stage, f"{name}-", pair)


def replays(stage: Stage) -> None:
    """Groups read stored batches: again and again, for the first time, and at the end of the log."""
    form, kafka = stage.form, stage.stack.enter_context(servers.kafka(1, "plain", stage.results.out))
    among: dict[str, Server] = {"katomic": stage.katomic(Setup(1)), "kafka": kafka}
    among |= {"baseline": stage.katomic(Setup(1, 1, binary=form.baseline))} if form.baseline else {}
    scale = form.consume_mb / Form.consume_mb
    for shape in replay.SHAPES.values():
        topics = {label: replay.Topic(server, shape, scale) for label, server in among.items()}
        stage.measure(f"replay-{shape.records}", {label: Side(it.server, it.repeated) for label, it in topics.items()})
        for topic in topics.values():
            topic.command("delete")
        # The repeated replay has warmed Kafka up for this one.
        sides = {label: Side(it, functools.partial(replay.first, it, shape, scale)) for label, it in among.items()}
        stage.results.measure(f"1-first-replay-{shape.records}", sides, form.rounds, 0, 0)
    flags = "-readers 100 -rate 2000 -open"
    stage.measure("live-readers", {label: franz_go(server, flags) for label, server in among.items()})


def transactions_against_baseline(stage: Stage) -> None:
    """A cluster can be a tenth slower than another of the same build for its whole life, so each turn starts one."""

    def turn(binary: str, workload: str, warmup: float, seconds: float) -> clients.Run:
        with servers.katomic(Setup(stage.nodes, binary=binary), stage.results.out) as server:
            return stage.java.run(server, workload, warmup, seconds)

    turn("", "txn --producers 10", 0, stage.form.jvm_warmup / 4)
    builds = {"katomic": "", "baseline": stage.form.baseline}
    for producers in PRODUCERS if stage.nodes == 3 else PRODUCERS[:2]:
        workload = f"txn --producers {producers}"
        sides = {label: Side(Server("", []), functools.partial(turn, it, workload)) for label, it in builds.items()}
        stage.measure(f"baseline-txn-{producers}", sides, more_warmup=producers // 50)
    if stage.nodes == 3:
        commits_beside_bulk(stage, builds)


def commits_beside_bulk(stage: Stage, builds: dict[str, str]) -> None:
    """Measures by what factor a bulk producer slows down a small transaction."""

    def turn(binary: str, warmup: float, seconds: float) -> clients.Run:
        with servers.katomic(Setup(3, binary=binary), stage.results.out) as server:
            alone, beside = (clients.franz_go(server, f"-commits -bulk {n}", warmup, seconds) for n in (0, 1))
        beside.problems += alone.problems
        beside.stolen = max(beside.stolen, alone.stolen)
        if not beside.problems:
            beside.metrics["slowdown"] = beside.metrics["write_p50_ms"] / alone.metrics["write_p50_ms"]
        return beside

    sides = {label: Side(Server("", []), functools.partial(turn, it)) for label, it in builds.items()}
    stage.measure("baseline-beside", sides)


def against_baseline(stage: Stage) -> None:
    """Gives two builds the same work. No Kafka runs, because its background threads would blur small differences."""
    transactions_against_baseline(stage)
    ours = stage.katomic(Setup(stage.nodes, 0, ALL_MODES))
    theirs = stage.katomic(Setup(stage.nodes, 1, ALL_MODES, stage.form.baseline))
    pair: dict[str, Server] = {"katomic": ours, "baseline": theirs}
    if stage.nodes == 1:
        stage.compare("baseline-worker", worker("outbox", 5000), pair)
    else:
        for name, records, mode in ("librdkafka", 3, "memory"), ("fused", 128, "fused"):
            sides = {"katomic": workers(ours, records)[mode], "baseline": workers(theirs, records)[mode]}
            stage.results.measure(f"3-baseline-{name}", sides, stage.form.rounds, 0.3, stage.form.duration / 2)
    bulk(stage, "baseline-", pair)


def shared_against_baseline(stage: Stage) -> None:
    """Compares the small writes of two builds beside bulk producers, with many readers, and with many partitions."""
    form, out = stage.form, stage.results.out
    builds = {"katomic": "", "baseline": form.baseline}

    def turn(binary: str, flags: str, warmup: float, seconds: float) -> clients.Run:
        with servers.katomic(Setup(3, binary=binary), out) as server:
            return clients.franz_go(server, flags, warmup, seconds)

    rows = {f"bulk-{count}": f"-bulk {count}" for count in BULK_PRODUCERS[1:]}
    rows |= {f"readers-{count}": f"-readers {count} -rate {rate}" for count, rate in READERS.items() if count > 1}
    for row, flags in rows.items():
        sides = {label: Side(Server("", []), functools.partial(turn, it, flags)) for label, it in builds.items()}
        stage.measure(f"baseline-{row}", sides)
    for spread in steady.SPREADS[1:]:
        flags = f"-steady {steady.RATE} -spread {spread}"
        sides = {label: steady.on_new_cluster(flags, out, binary) for label, binary in builds.items()}
        # These turns end before the first checkpoint, unless --duration lengthens them.
        measure_steady(stage, f"baseline-steady-{spread}", sides, 1 / 12)


def idle_listeners(stage: Stage) -> None:
    """Compares nodes whose proxy and registry are open but unused with nodes that have neither."""
    listening, closed = stage.katomic(Setup(3, has_http=True, has_registry=True)), stage.katomic(Setup(3, slot=1))
    pair: dict[str, Server] = {"katomic": listening, "closed": closed}
    for server in pair.values():
        stage.warm_up("the driver", server, ["txn --producers 10", "txn"], stage.form.jvm_warmup / 8)
    stage.compare("listeners-txn-1", "txn", pair)
    stage.compare("listeners-txn-10", "txn --producers 10", pair)
    bulk(stage, "listeners-", pair)


def single_settings(stage: Stage) -> None:
    """Measures what full validation costs, and real-time priority with and without other programs on the cores."""
    default = stage.katomic(Setup(1))
    unchecked = stage.katomic(Setup(1, 1, ["katomic.produce.validation=uncompressed"]))
    workloads = {codec: f"produce --size 1KiB --max-bytes 100GB --compression {codec}" for codec in CODECS}
    stage.warm_up("the driver", default, [*workloads.values(), "txn --producers 10"], stage.form.jvm_warmup / 3)
    for codec, workload in workloads.items():
        stage.compare(f"validation-{codec}", workload, {"katomic": default, "unchecked": unchecked})
    if attempt("chrt", "--fifo", 1, "true").returncode:
        raise SystemExit("real-time priority needs root, or `ulimit -r 1`")
    realtime = stage.katomic(Setup(1, 2, ["katomic.threads.realtime=true"]))
    pair: dict[str, Server] = {"katomic": realtime, "default": default}
    stage.compare("realtime-txn-10", "txn --producers 10", pair)
    for number in range(2 * len(os.sched_getaffinity(0))):
        realtime.cluster.case.spawn(f"busy-{number}", ["sha1sum", "/dev/zero"])
    stage.compare("realtime-busy", "txn", pair)


def against_floor(stage: Stage) -> None:
    ours, floor = stage.katomic(Setup(stage.nodes)), stage.stack.enter_context(servers.floor(stage.nodes))
    stage.warm_up(
        "the driver", ours, ["txn --producers 10", "txn"], stage.form.jvm_warmup / (4 if stage.nodes == 3 else 20)
    )
    for producers in PRODUCERS if stage.nodes == 3 else PRODUCERS[:2]:
        among: dict[str, Server] = {"katomic": ours, "floor": floor}
        stage.compare(f"floor-txn-{producers}", f"txn --producers {producers}", among, more_warmup=producers // 100)


def atomic(stage: Stage) -> None:
    server = stage.katomic(Setup(3, has_http=True))
    leader, follower = (f"atomic --http {server.http_address(node)}" for node in (0, 1))
    stage.warm_up("the driver", server, ["txn --producers 10", leader], stage.form.jvm_warmup / 8)
    for clients_count, more in ((1, {"follower": follower}), (10, {})):
        workloads = {"leader": leader, "java": "txn"} | more
        sides = {label: stage.side(server, f"{work} --producers {clients_count}") for label, work in workloads.items()}
        stage.measure(f"atomic-{clients_count}", sides)


def workers(server: Katomic, records: int) -> dict[str, Side]:
    return {mode: Side(server, functools.partial(clients.librdkafka, server, mode, records)) for mode in MODES}


def every_client(stage: Stage, server: Katomic) -> dict[str, Side]:
    java = {"java": "txn", "java-logged": f"txn {LOGGED}", "http": f"atomic --http {server.http_address(0)}"}
    return workers(server, 3) | {label: stage.side(server, workload) for label, workload in java.items()}


def librdkafka(stage: Stage) -> None:
    server, form = stage.katomic(Setup(3, settings=WITH_MARKERS)), stage.form
    for records in (3, 128):
        stage.results.measure(f"3-librdkafka-{records}", workers(server, records), form.rounds, 0.3, form.duration / 2)


def send_order(stage: Stage) -> None:
    """Compares transactions in send order with logged ones in commit order."""
    logged = stage.katomic(Setup(3, settings=ALL_MODES))
    sent = stage.katomic(Setup(3, slot=1, settings=[clients.SEND_ORDER]))
    stage.warm_up("the driver", logged, ["txn --producers 10", f"txn {LOGGED}"], stage.form.jvm_warmup / 8)
    sides = {"katomic": stage.side(sent, "txn"), "logged": stage.side(logged, f"txn {LOGGED}")}
    stage.measure("send-order-java", sides)
    sides = {"katomic": workers(sent, 3)["memory"], "logged": workers(logged, 3)["logged"]}
    stage.results.measure("3-send-order-librdkafka", sides, stage.form.rounds, 0.3, stage.form.duration / 2)


def send_order_against_kafka(stage: Stage) -> None:
    ours = stage.katomic(Setup(3, settings=[clients.SEND_ORDER]))
    kafka = stage.stack.enter_context(servers.kafka(3, "tuned", stage.results.out))
    stage.warm_kafka("transactions", stage.side(kafka, "txn --producers 10"), stage.form.first_window)
    stage.warm_up("Kafka", kafka, ["txn"], stage.form.jvm_warmup)
    stage.warm_up("the driver", ours, ["txn --producers 10", "txn"], stage.form.jvm_warmup / 3)
    stage.compare("send-order-kafka", "txn", {"katomic": ours, "kafka": kafka})


def realistic(stage: Stage) -> None:
    setup, form = Setup(3, settings=WITH_MARKERS, sync_micros=1000, round_trip_micros=1000, has_http=True), stage.form
    server = stage.katomic(setup)
    stage.warm_up("the driver", server, ["txn --producers 10", f"atomic --http {server.http_address(0)}"], 4)
    stage.results.measure("3-realistic", every_client(stage, server), form.rounds, 0.3, form.duration / 2)
    slow = stage.katomic(Setup(3, slot=1, settings=WITH_MARKERS, sync_micros=1000 * COUNTING_SYNC_MS, has_http=True))
    stage.results.measure("3-rounds", every_client(stage, slow), 1, 0.8, 0.7)


def fan_out(stage: Stage, micros: int) -> None:
    """The worker writes to many partitions. A round trip between nodes, and Katomic's syncs, take `micros`."""
    form, name = stage.form, "fan-out-realistic" if micros else "fan-out"

    def side(server: Server, mode: str, stretch: float = 1) -> Side:
        def run(warmup: float, seconds: float) -> clients.Run:
            times = FAN_OUT_START_SECONDS + stretch * warmup, stretch * seconds
            return clients.librdkafka(server, mode, FAN_OUT_RECORDS, *times, FAN_OUT_PARTITIONS)

        return Side(server, run)

    kafka = stage.stack.enter_context(servers.kafka(3, "tuned", stage.results.out, round_trip_micros=micros))
    stage.warm_kafka(name, side(kafka, "memory"), form.first_window)
    ours = stage.katomic(Setup(3, sync_micros=micros, round_trip_micros=micros))
    sides = {"katomic": side(ours, "memory"), "ordered": side(ours, "ordered")}
    sides["kafka"] = side(kafka, "memory", form.stretch)
    stage.results.measure(f"3-{name}", sides, form.rounds, form.warmup, form.duration)


def checks(stage: Stage) -> None:
    """Workloads that read everything back."""
    server = stage.katomic(Setup(stage.nodes))
    workloads = {"commits": "txn --producers 10 --verify", "aborts": "txn-abort --producers 10 --offsets"}
    sides = {label: stage.side(server, workload) for label, workload in workloads.items()}
    stage.results.measure(f"{stage.nodes}-checks", sides, 1, 0, stage.form.duration)


def store(stage: Stage, server: Katomic, megabytes: int, size: str) -> float:
    """Fills a topic, and returns the MB that the node has stored."""
    stage.results.say(f"storing {megabytes:,} MB")
    stage.java.run(server, f"produce --size {size} --max-bytes {megabytes}MB --keep-topics", 0, 3600)
    time.sleep(0.2)
    return server.metric_sums(r"katomic_log_size_bytes\{.*\}")[0] / 1e6


def flat(stage: Stage) -> None:
    """Compares a node that has much data, many partitions and many idle groups with one that has few."""
    form = stage.form
    needed = form.stored_mb * 1.05 + 5_000
    if shutil.disk_usage(stage.results.out).free < needed * 1e6:
        raise SystemExit(f"the stage flat needs {needed / 1000:.0f} GB of free disk: name the other stages with --only")
    much, little = stage.katomic(Setup(1)), stage.katomic(Setup(1, slot=1))
    sizes = {}
    for label, server, megabytes, partitions, groups in (
        ("much", much, form.stored_mb, form.partitions, form.groups),
        ("little", little, form.stored_mb // 20, 10, 1),
    ):
        sizes[label] = {"mb": store(stage, server, megabytes, "1MB"), "partitions": partitions, "groups": groups}
        server.cli("topic", "create", "wide", "--partitions", partitions)
        for group in range(groups):
            position = ("--topic", "wide", "--partition", 0, "--to", "0")
            server.cli("group", "reset", f"g{group}", *position, "--create", "--execute")
    stage.note("flat-sizes", sizes)
    stage.compare("flat", "txn", {"much": much, "little": little})


def recovery(stage: Stage) -> None:
    """Times a start with an empty directory, and one after `kill -9` with a long log and no checkpoint."""
    never = ("katomic.checkpoint.bytes=1099511627776", "katomic.checkpoint.interval.ms=86400000")
    sides = {}
    for slot, (label, binary) in enumerate(
        {"katomic": os.environ["KATOMIC_BIN"], "baseline": stage.form.baseline}.items()
    ):
        if binary:
            with servers.katomic(Setup(1, slot, never, binary), stage.results.out) as server:
                server.cluster.erase()
                sides[label] = {"empty_ms": 1000 * server.start()}
                sides[label]["mb"] = store(stage, server, stage.form.replayed_mb, "1KiB")
                server.cluster.kill()
                sides[label]["replay_s"] = server.start()
    stage.note("recovery", sides)


def kafka_stage(variant: str) -> Callable[[Stage], None]:
    return functools.partial(against_kafka, variant=variant)


# By number of nodes and name. The stages of DEFAULT run unless others are named.
STAGES: dict[tuple[int, str], Callable[[Stage], None]] = {
    (3, "floor"): against_floor,
    (3, "atomic"): atomic,
    (3, "librdkafka"): librdkafka,
    (3, "send-order"): send_order,
    (3, "send-order-kafka"): send_order_against_kafka,
    (3, "realistic"): realistic,
    (3, "fan-out"): functools.partial(fan_out, micros=0),
    (3, "fan-out-realistic"): functools.partial(fan_out, micros=1000),
    **{(3, variant): kafka_stage(variant) for variant in ("tuned", "plain", "fsync", "tv1")},
    (3, "shared"): lambda stage: shared(stage, with_warm_kafka(stage, "tuned")),
    (3, "steady"): steady_spreads,
    (3, "steady-deletion"): steady_deletion,
    (3, "steady-kafka"): steady_against_kafka,
    (3, "sessions"): sessions,
    (3, "distant"): distant,
    (3, "shaped"): shaped,
    **{(nodes, "wide"): limited_links for nodes in (3, 5)},
    **{(nodes, "wide-katomic"): functools.partial(limited_links, has_kafka=False) for nodes in (3, 5)},
    (3, "checks"): checks,
    (1, "floor"): against_floor,
    **{(1, variant): kafka_stage(variant) for variant in ("plain", "fsync")},
    (1, "durability"): equal_durability,
    (1, "replay"): replays,
    (1, "checks"): checks,
    (1, "recovery"): recovery,
    (1, "flat"): flat,
    (1, "settings"): single_settings,
    (3, "listeners"): idle_listeners,
    (3, "baseline-txn"): transactions_against_baseline,
    (3, "baseline-shared"): shared_against_baseline,
    (3, "baseline"): against_baseline,
    (1, "baseline"): against_baseline,
}
OTHER_KAFKAS = {(3, "plain"), (3, "fsync"), (3, "tv1"), (1, "fsync"), (3, "send-order-kafka")}
NEED_ROOT = ("settings", "shaped", "wide", "wide-katomic")
# "shared" is a part of "tuned", and the steady stages take two hours.
BASELINES = ("baseline", "baseline-txn", "baseline-shared")
# Each of these warms up a Kafka of its own.
FAN_OUTS = ("fan-out", "fan-out-realistic")
ON_REQUEST = (*BASELINES, *FAN_OUTS, "listeners", "shared", "steady", "steady-deletion", "steady-kafka", *NEED_ROOT)
DEFAULT = [stage for stage in STAGES if stage not in OTHER_KAFKAS and stage[1] not in ON_REQUEST]
