"""Turns the rows of a run into the Markdown tables of docs/reference/benchmarks.md."""

import re
import statistics
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import links
from replay import SHAPES
from rounds import Results, Row
from stages import BULK_PRODUCERS, CODECS, COUNTING_SYNC_MS, DURABILITIES, MODES, READERS, SHAPED_MEGABITS
from steady import SPREADS

NAMES = {
    "kafka": "Kafka",
    "ordered": "ordered mode",
    "memory": "with a begin marker",
    "logged": "logged, in commit order",
    "closed": "without listeners",
    "java": "Java transactions",
    "small": "alone",
    "bulk": "alone",
    "unchecked": "`uncompressed`",
    "default": "normal priority",
    "narrow": "4 partitions",
    "12": "12 partitions",
    "little": "a nearly empty node",
}
CLIENTS = {
    "java": "Java, transaction in memory",
    "java-logged": "Java, logged transaction",
    "http": "atomic write over HTTP",
    "ordered": "librdkafka, ordered",
    "deduplicated": "librdkafka, deduplicated",
    "fused": "librdkafka, fused",
    "restartable": "librdkafka, transaction with a restartable id",
    "memory": "librdkafka, transaction with a begin marker",
    "logged": "librdkafka, logged transaction",
}
P50, P99 = "commit_p50_ms", "commit_p99_ms"
STEADY_TITLES = {
    "write_p50_ms": "small write p50, ms",
    "write_p99_ms": "small write p99, ms",
    "write_p999_ms": "small write p99.9, ms",
    "write_max_ms": "small write maximum, ms",
    "cores": "server cores",
    "disk_writes": "disk writes a second",
}
HIGHER_IS_BETTER = ("tps", "mb_per_s")


@dataclass(frozen=True)
class Figure:
    """One metric of a row, as the ratio of two sides. The target is an upper bound unless more is better."""

    title: str
    row: str
    metric: str
    peer: str = "kafka"
    target: float | None = None
    ours: str = "katomic"


def number(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def table(head: str, lines: Iterable[list[str]]) -> str:
    body = "".join(f"| {' | '.join(cells)} |\n" for cells in lines)
    return f"| {head} |\n|{'---|' * (head.count('|') + 1)}\n{body}" if body else ""


def spread(ratios: list[float]) -> str:
    middle = number(statistics.median(ratios))
    return middle if len(ratios) == 1 else f"{middle} ({number(min(ratios))} to {number(max(ratios))})"


def line(row: Row, figure: Figure) -> list[str]:
    ratios, target = row.ratios(figure.ours, figure.peer, figure.metric), ""
    if figure.target is not None:
        more, ratio = figure.metric in HIGHER_IS_BETTER, round(statistics.median(ratios), 2)
        is_met = ratio >= figure.target if more else ratio <= figure.target
        target = f"{'≥' if more else '≤'} {figure.target:g}{'' if is_met else ', **missed**'}"
    ours, theirs = (number(row.median(side, figure.metric)) for side in (figure.ours, figure.peer))
    cpu = " / ".join(filter(None, (number(row.median(side, "cpu_us")) for side in (figure.ours, figure.peer))))
    has_no_cpu = "steady" in figure.row or figure.metric.endswith(("p99_ms", "write_p50_ms", "cpu_us"))
    peer = f"{NAMES.get(figure.peer, figure.peer)}: {theirs}"
    return [figure.title, ours, peer, spread(ratios), target, "" if has_no_cpu else cpu]


def comparisons(results: Results, figures: Iterable[Figure]) -> str:
    rows = ((results.get(figure.row), figure) for figure in figures)
    lines = [line(row, figure) for row, figure in rows if row.ratios(figure.ours, figure.peer, figure.metric)]
    head = "measurement | Katomic | compared with | ratio | target"
    if any(cells[-1] for cells in lines):
        return table(f"{head} | server CPU, µs", lines)
    return table(head, (cells[:-1] for cells in lines))


def transactions(row: str, peer: str, targets: tuple[float | None, ...] = (None, None, None)) -> Iterator[Figure]:
    yield Figure("commit p50, ms", f"{row}-txn-1", P50, peer, targets[0])
    yield Figure("commit p99, ms", f"{row}-txn-1", P99, peer, targets[1])
    yield Figure("10 producers, transactions/s", f"{row}-txn-10", "tps", peer, targets[2])


def end_to_end(title: str, row: str, ours: str, peer: str, target: float | None = None) -> Iterator[Figure]:
    for percentile in ("p50", "p99"):
        yield Figure(f"{title}, end to end {percentile}, ms", row, f"end_to_end_{percentile}_ms", peer, target, ours)


def bulk(row: str) -> Iterator[Figure]:
    targets = {"3": 1.2, "1": 1.0}
    for size, title in (("100B", "100 B"), ("1KiB", "1 KiB"), ("1MB", "1 MB")):
        target = targets.get(row) if row == "3" or size == "100B" else None
        yield Figure(f"produce {title} records, MB/s", f"{row}-produce-{size}", "mb_per_s", target=target)
    yield Figure("consume 1 KiB records, MB/s", f"{row}-consume", "mb_per_s", target=targets.get(row))
    yield Figure("resident memory, MiB", f"{row}-memory", "mib")


def three_nodes() -> Iterator[Figure]:
    yield from transactions("3-tuned", "kafka", (0.09, None, 15))
    yield from transactions("3-floor", "floor", (1.3, 1.5, 0.75))
    yield Figure("100 producers, transactions/s", "3-floor-txn-100", "tps", "floor")
    yield from end_to_end("transactional worker at 5,000/s", "3-worker-5000", "txn", "ordered", 1.1)
    yield from end_to_end("transactional worker at 1,000/s", "3-worker-1000", "txn", "kafka")
    yield from bulk("3")


def beside_bulk(row: str, title: str) -> Iterator[Figure]:
    yield Figure(f"{title}: small write p50, ms", row, "write_p50_ms", "kafka", 0.6)
    yield Figure(f"{title}: small write p99, ms", row, "write_p99_ms", "kafka", 1)
    yield Figure(f"{title}: small write p50, ms", row, "write_p50_ms", "small", 5)
    yield Figure(f"{title}: bulk, MB/s", row, "mb_per_s", "kafka")
    yield Figure(f"{title}: bulk, MB/s", row, "mb_per_s", "bulk", 0.7)


def shared() -> Iterator[Figure]:
    for producers in BULK_PRODUCERS[1:]:
        yield from beside_bulk(f"3-beside-{producers}", f"{producers} bulk producer{'s' * (producers > 1)}")
    yield from beside_bulk("3-distant", "20 ms between nodes")
    for readers in READERS:
        title = f"{readers:,} reader{'s' * (readers > 1)}: delivery p50, ms"
        yield Figure(title, f"3-readers-{readers}", "delivery_p50_ms", target=0.5 if readers > 1 else None)
    yield Figure("10 readers of 1,000 partitions: server CPU for a write, µs", "3-sessions", "cpu_us", "narrow", 1.5)


def steady() -> Iterator[Figure]:
    targets: dict[int, dict[str, float]] = {
        1000: {"disk_writes": 2, "cores": 1.4, "write_p50_ms": 1.3, "write_p99_ms": 1.3},
        10_000: {"disk_writes": 4},
    }
    for count, limits in targets.items():
        for metric, title in STEADY_TITLES.items():
            yield Figure(f"{count:,} partitions: {title}", "3-steady", metric, "12", limits.get(metric), str(count))


def steady_against_kafka() -> Iterator[Figure]:
    for metric, title in STEADY_TITLES.items():
        yield Figure(title, "3-steady-kafka", metric, target=0.3 if "p99" in metric else None)


def steady_events(results: Results) -> str:
    events = [(f"a checkpoint, {count:,} partitions", "3-steady", str(count)) for count in SPREADS]
    events.append(("the removal of a deleted topic's files", "3-steady-deletion", "katomic"))
    found = ((title, results.get(row).values(side, "event_p99_ratio")) for title, row, side in events)
    return table("the 5 s of | p99 ÷ that of the other time", ([title, spread(it)] for title, it in found if it))


def limited_links(results: Results) -> str:
    """The figures are ratios already, to a link or a queue, so each side has its own range."""
    names = {"katomic": "Katomic", "kafka": "Kafka", "baseline": "baseline"}
    figures = [(title, results.get(row), metric) for title, row, metric in links.figures()]
    sides = [side for side in names if any(row.values(side, metric) for _, row, metric in figures)]

    def cells(title: str, row: Row, metric: str) -> list[str]:
        span, _, kind = metric.partition("/")
        is_rate = kind in ("received", "replicated", "share")
        cores = " / ".join(number(row.median(side, f"{span}/cores")) for side in sides) if is_rate else ""
        ratios = row.ratios(sides[0], sides[1], metric) if is_rate and sides[1:] else []
        return [title, *(spread(row.values(side, metric)) for side in sides), spread(ratios) if ratios else "", cores]

    lines = (cells(title, row, metric) for title, row, metric in figures if row.values("katomic", metric))
    return table(" | ".join(["measurement", *(names[side] for side in sides), "ratio", "server cores"]), lines)


def links_by_node(results: Results) -> str:
    lines = []
    for title, name, metric in links.figures():
        row, (span, _, kind) = results.get(name), metric.partition("/")
        if kind == ("received" if span.isdigit() else "replicated"):
            for side in (side for side in ("katomic", "kafka", "baseline") if row.values(side, metric)):
                sent = filter(None, (number(row.median(side, f"{span}/node_{node}")) for node in range(1, 6)))
                lines.append([title, side, " / ".join(sent), spread(row.values(side, f"{span}/records"))])
    return table("measurement | cluster | sent by each node | records delivered or acknowledged", lines)


def one_node() -> Iterator[Figure]:
    yield from transactions("1-plain", "kafka")
    yield from transactions("1-floor", "floor")
    for rate in (2000, 5000):
        yield from end_to_end(f"ordered worker at {rate:,}/s", f"1-worker-{rate}", "ordered", "kafka")
    yield from end_to_end("transactional worker at 5,000/s", "1-worker-5000", "txn", "ordered")
    yield from bulk("1")
    yield Figure("commit p50 on a full node, ms", "1-flat", P50, "little", 1.2, "much")


def equal_durability() -> Iterator[Figure]:
    for name in DURABILITIES:
        title = name.replace("-", " ")
        for figure in bulk(f"1-{name}"):
            yield Figure(f"{title}: {figure.title}", figure.row, figure.metric, target=1.0)
        yield from end_to_end(f"{title}: ordered worker at 2,000/s", f"1-{name}-worker", "katomic", "kafka", 1.0)


def replays() -> Iterator[Figure]:
    for peer in ("kafka", "baseline"):
        for (title, shape), first in zip(SHAPES.items(), (0.9, 0.7), strict=True):
            row = f"replay-{shape.records}"
            yield Figure(f"repeated replay, {title}, MB/s", f"1-{row}", "mb_per_s", peer, 1.0)
            yield Figure(f"repeated replay, {title}, server CPU for a MB, µs", f"1-{row}", "cpu_us", peer, 1.0)
            yield Figure(f"first replay, {title}, MB/s", f"1-first-{row}", "mb_per_s", peer, first)
        for percentile, target in ("p50", None), ("p99", 1.0):
            title = f"100 readers at the end of the log, delivery {percentile}, ms"
            yield Figure(title, "1-live-readers", f"delivery_{percentile}_ms", peer, target)


def librdkafka() -> Iterator[Figure]:
    for records in (3, 128):
        row = f"3-librdkafka-{records}"
        for mode in MODES[1:]:
            title = f"{records} records, {CLIENTS[mode].removeprefix('librdkafka, ')}, p50, ms"
            if mode == "logged":
                yield Figure(title, row, P50, "memory", 1.5 if records == 3 else None, mode)
            else:
                yield Figure(title, row, P50, "ordered", None, mode)


def one_round() -> Iterator[Figure]:
    yield Figure("atomic write at the leader, p50, ms", "3-atomic-1", P50, "java", 1.2, "leader")
    yield Figure("atomic write at a follower, p50, ms", "3-atomic-1", P50, "java", 1.6, "follower")
    yield Figure("atomic writes of 10 clients, per second", "3-atomic-10", "tps", "java", 1.0, "leader")


def send_order() -> Iterator[Figure]:
    for client in ("Java", "librdkafka"):
        yield Figure(f"{client}, p50, ms", f"3-send-order-{client.lower()}", P50, "logged", 1.15)
    yield Figure("Java, p50, ms", "3-send-order-kafka", P50, "kafka", 0.25)


def listeners() -> Iterator[Figure]:
    for figure in (*transactions("3-listeners", "closed"), *bulk("3-listeners")):
        target = 0.97 if figure.metric in HIGHER_IS_BETTER else 1.03
        yield Figure(figure.title, figure.row, figure.metric, "closed", target)


def validation() -> Iterator[Figure]:
    for codec in CODECS:
        yield Figure(f"produce 1 KiB records with {codec}, MB/s", f"1-validation-{codec}", "mb_per_s", "unchecked")


def realtime() -> Iterator[Figure]:
    yield Figure("beside busy processes: commit p50, ms", "1-realtime-busy", P50, "default")
    yield Figure("beside busy processes: commit p99, ms", "1-realtime-busy", P99, "default")
    yield Figure("without them: 10 producers, transactions/s", "1-realtime-txn-10", "tps", "default")


def other_kafkas() -> Iterator[Figure]:
    for row in ("3-plain", "3-fsync", "3-tv1", "1-fsync"):
        figures = [*transactions(row, "kafka"), *end_to_end("worker", f"{row}-worker-5000", "katomic", "kafka")]
        yield from (Figure(f"{row}: {figure.title}", figure.row, figure.metric) for figure in figures)


def shared_against_baseline() -> Iterator[Figure]:
    for count in BULK_PRODUCERS[1:]:
        title = f"{count} bulk producer{'s' * (count > 1)}"
        yield Figure(f"{title}: small write p50, ms", f"3-baseline-bulk-{count}", "write_p50_ms")
        yield Figure(f"{title}: bulk, MB/s", f"3-baseline-bulk-{count}", "mb_per_s")
    for count in READERS:
        yield Figure(f"{count:,} readers: delivery p50, ms", f"3-baseline-readers-{count}", "delivery_p50_ms")
    for count in SPREADS[1:]:
        for metric in ("write_p50_ms", "write_p99_ms"):
            yield Figure(f"{count:,} partitions: {STEADY_TITLES[metric]}", f"3-baseline-steady-{count}", metric)


def baseline() -> Iterator[Figure]:
    """The figures of both builds. None should be more than a tenth worse."""
    own = {
        3: [
            Figure("100 producers, transactions/s", "3-baseline-txn-100", "tps"),
            Figure("a transaction beside a bulk producer, p50, ms", "3-baseline-beside", "write_p50_ms"),
            Figure("the same ÷ a transaction alone", "3-baseline-beside", "slowdown"),
            Figure("librdkafka transaction, p50, ms", "3-baseline-librdkafka", P50),
            Figure("128 fused records, p50, ms", "3-baseline-fused", P50),
            *shared_against_baseline(),
        ],
        1: [
            *end_to_end("ordered worker at 5,000/s", "1-baseline-worker", "katomic", "baseline"),
            Figure("start after kill -9, s", "1-recovery", "replay_s"),
        ],
    }
    for nodes, title in ((3, "three nodes"), (1, "one node")):
        row = f"{nodes}-baseline"
        for figure in (*transactions(row, "baseline"), *bulk(row), *own[nodes]):
            target = 0.9 if figure.metric in HIGHER_IS_BETTER else 1.1
            yield Figure(f"{title}: {figure.title}", figure.row, figure.metric, "baseline", target)


def realistic(results: Results) -> str:
    timed, counted = results.get("3-realistic"), results.get("3-rounds")

    def cells(side: str, title: str) -> list[str]:
        rounds = (counted.median(side, P50) or 0) / COUNTING_SYNC_MS
        entries = timed.median(side, "entries_per_txn")
        latency = spread(timed.values(side, P50))
        return [title, f"{rounds:.1f}", number(entries), latency, number(timed.median(side, "cpu_us"))]

    lines = (cells(side, title) for side, title in CLIENTS.items() if timed.values(side, P50))
    return table("client and mode | rounds | entries | p50, ms | server CPU, µs", lines)


def fan_out(results: Results) -> str:
    lines = []
    for title, name, target in ("loopback", "3-fan-out", None), ("1 ms network and syncs", "3-fan-out-realistic", 1.0):
        row = results.get(name)
        for peer, bound in ("ordered", target), ("kafka", None):
            if row.ratios("katomic", peer, P50):
                lines.append(line(row, Figure(f"{title}: transaction p50, ms", name, P50, peer, bound)))
        if entries := row.median("katomic", "span_entries_per_txn"):
            verdict = "≤ 1.1" if round(entries, 2) <= 1.1 else "≤ 1.1, **missed**"
            lines.append([f"{title}: entries per transaction", number(entries), "", "", verdict, ""])
    return table("measurement | Katomic | compared with | ratio | target | server CPU, µs", lines)


def readings(results: Results) -> str:
    recovery, sizes = results.get("1-recovery"), results.get("1-flat-sizes")
    lines = []
    if recovery.rounds:
        lines.append(["start with an empty directory, ms", number(recovery.median("katomic", "empty_ms"))])
        title = f"start after `kill -9`, with {number(recovery.median('katomic', 'mb'))} MB of log to replay, s"
        lines.append([title, number(recovery.median("katomic", "replay_s"))])
    for side, title in (("much", "the full node"), ("little", "the nearly empty node")):
        if sizes.rounds:
            amounts = (f"{sizes.rounds[0][side][name]:,.0f}" for name in ("mb", "partitions", "groups"))
            lines.append([f"{title}: MB / partitions / idle groups", " / ".join(amounts)])
    rows = results.all().values()
    lines.append(["turns dropped because the host took CPU time", str(sum(row.stolen for row in rows))])
    lines.append(["turns dropped for the Java client's EndTxn race", str(sum(row.races for row in rows))])
    return table("reading | value", lines)


def all_tables(results: Results) -> dict[str, str]:
    """Returns the tables that have figures, by the names that the page uses."""
    tables = {
        "three-nodes": comparisons(results, three_nodes()),
        "shared": comparisons(results, shared()),
        "shaped": comparisons(results, beside_bulk("3-shaped", f"{SHAPED_MEGABITS} Mbit/s")),
        "wide": limited_links(results),
        "wide-nodes": links_by_node(results),
        "steady": comparisons(results, steady()),
        "steady-kafka": comparisons(results, steady_against_kafka()),
        "steady-bulk": comparisons(results, beside_bulk("3-steady-bulk", "1 bulk producer")),
        "steady-events": steady_events(results),
        "librdkafka": comparisons(results, librdkafka()),
        "realistic": realistic(results),
        "fan-out": fan_out(results),
        "one-round": comparisons(results, one_round()),
        "send-order": comparisons(results, send_order()),
        "listeners": comparisons(results, listeners()),
        "validation": comparisons(results, validation()),
        "realtime": comparisons(results, realtime()),
        "one-node": comparisons(results, one_node()),
        "durability": comparisons(results, equal_durability()),
        "replay": comparisons(results, replays()),
        "other-kafkas": comparisons(results, other_kafkas()),
        "baseline": comparisons(results, baseline()),
        "readings": readings(results),
    }
    return {name: text for name, text in tables.items() if text}


def fill_in(page: str, tables: dict[str, str]) -> str:
    """Replaces the table after each `<!-- table: NAME -->` line."""

    def without_targets(text: str) -> str:
        # Those rows repeat the waits above them, in the unit of their target.
        text = re.sub(r"(?m)^.*the same in full queues.*\n", "", text)
        return re.sub(r"(?m)^((?:\|[^|\n]*){4})\|[^|\n]*", r"\1", text) if "| ratio | target |" in text else text

    def replaced(found: re.Match[str]) -> str:
        return f"{found[1]}\n{without_targets(tables[found[2]])}" if found[2] in tables else found[0]

    return re.sub(r"(<!-- table: (\S+) -->\n)\n?(?:\|.*\n)*", replaced, page)
