"""Prints the table of a bench.sh run: the worst round of each ratio beside its target.

Exit status 1 if a *must* is missed, or a run that should be there broke off. A row whose stage was left out says so.
"""

import datetime
import json
import pathlib
import re
import sys

out = pathlib.Path(sys.argv[1])
form = json.loads((out / "form.json").read_text())
nodes, stages = form["nodes"], form["stages"].split(",")
missed = []


def lines(name):
    file = out / f"{name}.jsonl"
    text = file.read_text() if file.exists() else ""
    return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def noted(name):
    """What a stage wrote down itself; None if it did not run."""
    file = out / f"{name}.json"
    return json.loads(file.read_text()) if file.exists() else None


def medians(name, figure):
    """Each side's median over its rounds."""
    sides = {}
    for row in lines(name):
        if figure in row.get("metrics", {}):
            sides.setdefault(row["target"], []).append(row["metrics"][figure])
    return {side: sorted(values)[len(values) // 2] for side, values in sides.items()}


def worst(name, figure, higher_is_better):
    """The ratio Katomic ÷ peer of the worst round; None if there is none."""
    ratios = next((row["ratios_min_median_max"].get(figure) for row in lines(name) if "vs" in row), None)
    if ratios is None and "-modes-" in name and (out / f"{name}.done").exists():
        turns = [row["metrics"][figure] for row in lines(name)]
        ratios = [ours / peer for ours, peer in zip(turns[::2], turns[1::2])]
    return (min if higher_is_better else max)(ratios) if ratios else None


def stolen(run):
    """The share of the cores that the host took while a round was measured; None if nobody watched."""
    file = out / "host.txt"
    ticks = [[int(word) for word in line.split()] for line in file.read_text().splitlines()] if file.exists() else []
    # A round's time is that of its end.
    end = datetime.datetime.fromisoformat(run["at"].replace("Z", "+00:00")).timestamp()
    within = [tick for tick in ticks if end - float(run["options"]["duration"]) - 1 <= tick[0] <= end]
    return (within[-1][2] - within[0][2]) / (within[-1][1] - within[0][1]) if len(within) > 1 else None


def round_by_round(name, figure):
    """Whether a miss is one round's or every round's, and what the host did meanwhile. No round is left out for that."""
    runs = [run for run in lines(name) if figure in run.get("metrics", {})]
    for number, (ours, peer) in enumerate(zip(runs[::2], runs[1::2]), 1):
        shares = [stolen(ours), stolen(peer)]
        host = "" if None in shares else f", the host took {shares[0]:.0%} / {shares[1]:.0%}"
        first, second = ours["metrics"][figure], peer["metrics"][figure]
        say(f"    round {number}{host}", first, second, first / second if second else None, "", "")


def verdict(good, must=True):
    return "ok" if good else "MISSED" if must else "goal missed"


def say(title, ours, peer, ratio, target, word):
    def number(value):
        return "" if value is None else value if isinstance(value, str) else f"{value:,.3f}"

    if word == "MISSED":
        missed.append(title)
    print(f"{title:54} {number(ours):>12} {number(peer):>12} {number(ratio):>9} {target:>9} {word}")


def row(title, name, figure, target=None, more=False, must=True):
    """A ratio to a peer: at least the target if more is better, at most otherwise. Without a target it only has to be there."""
    if name.split("-")[0] not in stages:
        return say(title, None, None, None, "", "not run")
    ratio, middle = worst(name, figure, more), medians(name, figure)
    sign = "" if target is None else (">=" if more else "<=") + f"{target:g}"
    peer = next((value for side, value in middle.items() if side != "katomic"), None)
    if ratio is None:
        return say(title, middle.get("katomic"), peer, None, sign, "MISSED" if must else "no figure")
    if target is None:
        return say(title, middle["katomic"], peer, ratio, sign, "")
    good = ratio >= target if more else ratio <= target
    say(title, middle["katomic"], peer, ratio, sign, verdict(good, must))
    return round_by_round(name, figure) if must and not good else None


def held(title, name, rate):
    """Whether the worker kept up: what became visible each second, and no growing backlog, in every round."""
    if name.split("-")[0] not in stages:
        return say(title, None, None, None, "", "not run")
    ours = [r["metrics"] for r in lines(name) if r.get("target") == "katomic" and "metrics" in r]
    peers = medians(name, "msgs_per_s")
    slowest = min((m["msgs_per_s"] for m in ours), default=0.0)
    # Half a second's worth of records is what any moment finds on its way.
    good = bool(ours) and all(m["msgs_per_s"] >= 0.97 * rate and m["backlog_at_end"] <= rate / 2 for m in ours)
    peer = next((value for side, value in peers.items() if side != "katomic"), None)
    return say(title, slowest, peer, None, f"{rate}/s", verdict(good))


def batched(title, name, target):
    """Atomic sends a second, of which the client puts many into each transaction, in the slowest round."""
    if name.split("-")[0] not in stages:
        return say(title, None, None, None, "", "not run")
    slowest = {}
    for run in lines(name):
        if "tps" in run.get("metrics", {}):
            sends = run["metrics"]["tps"] * int(run["options"]["records-per-topic"])
            slowest[run["target"]] = min(sends, slowest.get(run["target"], sends))
    ours = slowest.get("katomic", 0.0)
    return say(title, ours, slowest.get("kafka"), None, f">={target}", verdict(ours >= target))


def counted(name, family, **labels):
    """The sum of a metric over the nodes; None if nothing was noted."""
    total, found = 0.0, False
    for node in range(1, nodes + 1):
        file = out / f"metrics-{name}-{node}.txt"
        for line in file.read_text().splitlines() if file.exists() else []:
            match = re.match(rf"{family}(\{{.*\}})? (\S+)$", line)
            if match and all(f'{key}="{value}"' in (match.group(1) or "") for key, value in labels.items()):
                total, found = total + float(match.group(2)), True
    return total if found else None


def grown(family, run, **labels):
    """By how much a metric grew while a run was measured, its warm-up and the peer's turns included."""
    first, last = counted(f"before-{run}", family, **labels), counted(f"after-{run}", family, **labels)
    return None if last is None else last - (first or 0.0)


def per_transaction(title, family, run, target, over=1):
    committed, counts = grown("katomic_txn_total", run, result="committed"), grown(family, run)
    if not committed or counts is None:
        return say(title, None, None, None, "", "not run")
    share = counts / committed / over
    return say(title, share, None, None, f"<={target:g}", verdict(share <= target))


def fused(title, name):
    """Whether each batch that was measured went in one entry: a worker that is served as any client holds the rate, too."""
    if name.split("-")[0] not in stages:
        return say(title, None, None, None, "", "not run")
    batches = sum(run["metrics"]["batches"] for run in lines(name) if "metrics" in run)
    # The warm-up counts too, so there are more.
    entries = grown("katomic_outbox_fused_commits_total", name) or 0.0
    share = entries / batches if batches else 0.0
    return say(title, share, None, None, ">=1", verdict(share >= 1))


def law(title, ours, peer, target):
    """A ratio of two of our own figures."""
    if ours is None or not peer:
        return say(title, ours, peer, None, "", "not run")
    return say(title, ours, peer, ours / peer, f"<={target:g}", verdict(ours <= target * peer))


def worker(title, kind, rate, figure, target, must=True):
    unit = "commit" if figure.startswith("commit") else "end to end"
    row(f"{title} {rate:,}/s {unit} {figure.split('_')[-2]} ms", f"{kind}-{rate}", figure, target, must=must)


OUTBOX = ("commit_p50_ms", "commit_p99_ms", "end_to_end_p50_ms", "end_to_end_p99_ms")


def throughput(kind, peer, target, must=True):
    for size in ("100B", "1KiB", "1MB"):
        row(f"produce {size} MB/s{peer}", f"{kind}-produce-{size}", "mb_per_s", target, more=True, must=must)


def memory():
    sizes = noted("memory")
    if "plain" in stages and sizes:
        share = sizes["katomic_mib"] / max(sizes["kafka_mib"], 1)
        say("memory a minute after that, MiB, vs Kafka", sizes["katomic_mib"], sizes["kafka_mib"], share, "<=0.3", verdict(share <= 0.3))


def stage_by_stage(run):
    """Where the time of a commit goes while ten producers work: means, by what the node measures itself."""
    def mean(family, **labels):
        count = grown(f"{family}_count", run, **labels)
        return 1000 * grown(f"{family}_sum", run, **labels) / count if count else None

    whole = mean("katomic_txn_commit_latency_seconds", result="committed")
    wait, append = mean("katomic_aggregator_queue_wait_seconds"), mean("katomic_raft_append_latency_seconds")
    sync = mean("katomic_raft_fsync_latency_seconds")
    if None in (whole, wait, append, sync):
        return
    print("-- a commit under ten producers, ms on average: EndTxn received until answered")
    for title, part in (
        ("the whole", whole),
        ("  from proposing to appending", wait),
        ("  from appending to durable", append),
        ("    of that one fdatasync", sync),
        ("  the rest: staging, commit, apply, answer", whole - wait - append),
    ):
        say(title, part, None, part / whole, "", "")


def flat():
    """One node beside another that has little stored and one group; the second row has the much stored, too."""
    sizes = noted("flat")
    if not sizes:
        return row("serial p50 ms beside much stored and many groups", "flat-stored", "commit_p50_ms", 1.2)
    much, little = sizes["much_mb"] / 1000, sizes["little_mb"] / 1000
    row(f"serial p50 ms beside {much:.3g} GB stored and {little:.3g}", "flat-stored", "commit_p50_ms", 1.2)
    row(f"  and {sizes['groups']:,} idle groups and one", "flat-groups", "commit_p50_ms", 1.2)


def one_node():
    row("serial commit p50 ms, vs Kafka", "plain-serial", "commit_p50_ms", 0.6)
    row("serial commit p99 ms, vs Kafka", "plain-serial", "commit_p99_ms", 0.2)
    row("serial commit p50 ms, vs Kafka with fsync", "fsync-serial", "commit_p50_ms")
    row("serial commit p99 ms, vs Kafka with fsync", "fsync-serial", "commit_p99_ms")
    row("10 producers TPS, vs Kafka", "plain-ten", "tps", 3, more=True)
    for figure in OUTBOX:
        worker("outbox", "plain-outbox", 2000, figure, 1)
    for figure in OUTBOX:
        worker("outbox", "plain-outbox", 5000, figure, 1.5)
    for figure in OUTBOX:
        worker("outbox, vs Kafka with fsync,", "fsync-outbox", 5000, figure, 0.3)
    for figure in OUTBOX[2:]:
        worker("worker in transactions", "plain-worker", 2000, figure, 0.3)
    row("end to end p50 ms at 5,000/s, ours in transactions, Kafka's plain", "plain-modes-5000", OUTBOX[2], 1)
    throughput("plain", ", vs Kafka", 1)
    row("consume 1 KiB MB/s, vs Kafka", "plain-consume", "mb_per_s", 1, more=True)
    memory()
    print("-- goals: the floor, a server that only appends, syncs and answers")
    row("serial commit p50 ms", "floor-serial", "commit_p50_ms", 1.5, must=False)
    row("serial commit p99 ms", "floor-serial", "commit_p99_ms", 1.5, must=False)
    row("10 producers TPS", "floor-ten", "tps", 0.7, more=True, must=False)
    throughput("floor", "", 0.8, must=False)
    row("one record at a time, ack p50 ms", "floor-single", "ack_p50_ms", 1.5, must=False)
    stage_by_stage("plain-ten")
    print("-- laws")
    per_transaction("Raft entries per committed transaction", "katomic_txn_raft_entries_total", "plain-ten", 1.01)
    ready = noted("ready-plain")["ready_ms"]
    say("ready on an empty directory, ms", ready, None, None, "<500", verdict(ready < 500))
    flat()
    if recovered := noted("recovery"):
        seconds = recovered["ready_ms"] / 1000
        title = f"s until ready after kill -9, {recovered['log_mib']:,} MiB of log to replay"
        say(title, seconds, None, None, "<=10", verdict(seconds <= 10))


def three_nodes():
    row("serial commit p50 ms, vs Kafka's default", "plain-serial", "commit_p50_ms", 0.03)
    row("serial commit p99 ms, vs Kafka's default", "plain-serial", "commit_p99_ms", 0.03)
    row("serial commit p50 ms, vs Kafka tuned", "tuned-serial", "commit_p50_ms", 0.15)
    row("serial commit p50 ms, vs Kafka with fsync", "fsync-serial", "commit_p50_ms", 0.03)
    row("serial commit p50 ms, TV1 client, vs Kafka TV1", "tv1-serial", "commit_p50_ms", 0.05)
    for kind, title in (("plain", "Kafka's default"), ("fsync", "Kafka with fsync"), ("tuned", "Kafka tuned"), ("tv1", "Kafka TV1")):
        row(f"10 producers TPS, vs {title}", f"{kind}-ten", "tps", 15, more=True)
    for kind, title in (("plain", "Kafka's default"), ("tuned", "Kafka tuned"), ("tv1", "Kafka TV1")):
        row(f"100 producers TPS, vs {title}", f"{kind}-hundred", "tps", 15, more=True)
    # What DRMQ, which cannot run here, did at its best on the machine where the targets were measured.
    batched("atomic sends/s, 640 to a transaction of 1 MB", "plain-batched", 23800)
    for figure in OUTBOX[:2]:
        worker("outbox", "plain-outbox", 2000, figure, 0.3)
    held("outbox 2,000/s held", "plain-outbox-2000", 2000)
    held("outbox 5,000/s held", "plain-outbox-5000", 5000)
    held("worker in transactions 2,000/s held", "plain-worker-2000", 2000)
    held("worker in transactions 5,000/s held", "plain-worker-5000", 5000)
    held("fused outbox 5,000/s held", "fused-outbox-5000", 5000)
    fused("fused outbox 5,000/s, entries per batch", "fused-outbox-5000")
    throughput("plain", ", vs Kafka", 2)
    row("one record at a time, ack p50 ms, vs Kafka", "plain-single", "ack_p50_ms", 0.5)
    row("consume 1 KiB MB/s, vs Kafka", "plain-consume", "mb_per_s", 1, more=True)
    memory()
    print("-- goals: the floor, three processes that only append, sync and answer")
    row("serial commit p50 ms", "floor-serial", "commit_p50_ms", 1.5, must=False)
    row("serial commit p99 ms", "floor-serial", "commit_p99_ms", 1.5, must=False)
    row("serial TPS", "floor-serial", "tps", 0.6, more=True, must=False)
    row("10 producers TPS", "floor-ten", "tps", 0.6, more=True, must=False)
    row("100 producers TPS", "floor-hundred", "tps", 0.6, more=True, must=False)
    if "tv1" in stages:
        row("serial commit p50 ms, TV1 client with its begin marker", "floor-tv1-serial", "commit_p50_ms", 1.5, must=False)
    throughput("floor", "", 0.7, must=False)
    row("one record at a time, ack p50 ms", "floor-single", "ack_p50_ms", 1.5, must=False)
    stage_by_stage("plain-hundred")
    print("-- laws")
    commit, ack = medians("floor-serial", "commit_p50_ms"), medians("floor-single", "ack_p50_ms")
    sides = [commit[side] / ack[side] if side in commit and side in ack else None for side in ("katomic", "floor")]
    law("atomicity is free: serial commit p50 / ack p50", *sides, 1.3)
    per_transaction("Raft entries per committed transaction (Java 4.4)", "katomic_txn_raft_entries_total", "plain-hundred", 1.01)
    if "tv1" in stages:
        per_transaction("Raft entries per committed transaction (TV1)", "katomic_txn_raft_entries_total", "tv1-serial", 2.01)
    # Of one node: all three sync what the leader proposes.
    syncs = "katomic_raft_fsync_latency_seconds_count"
    per_transaction("fdatasyncs of a node per transaction, 100 producers", syncs, "plain-hundred", 0.4, over=3)
    few, many = medians("flat-few", "commit_p50_ms"), medians("flat-many", "commit_p50_ms")
    law("serial p50 ms beside 10,000 partitions and beside few", many.get("katomic"), few.get("katomic"), 1.2)


print("katomic: fsync on, acknowledged once a majority has synced it; Kafka: as the row says, without fsync by default")
print(f"{'figure':54} {'katomic':>12} {'peer':>12} {'worst':>9} {'target':>9}")
one_node() if nodes == 1 else three_nodes()
print("-- correctness")
if "checks" in stages:
    for name in ("verify", "abort", "outbox", "outbox-txn"):
        found = [r["integrity"] for r in lines(f"check-{name}") if "integrity" in r]
        say(f"integrity, {name}", ",".join(found) or "none", None, None, "ok", verdict(found == ["ok"]))
for file in sorted(out.glob("*.jsonl")):
    for line in lines(file.stem):
        if line.get("problems") and line.get("target") == "katomic":
            missed.append(f"problems in {file.stem}")
            print("problems:", file.stem, line["problems"])
if form["quick"]:
    print("bench: quick form, so the figures mean little and only broken runs count")
    broken = [f.stem for f in sorted(out.glob("*.jsonl")) if not any("metrics" in r for r in lines(f.stem))]
    print("bench:", "broken runs: " + ", ".join(broken) if broken else "every run gave figures", f"({out.name})")
    sys.exit(1 if broken else 0)
print("bench:", "MISSED: " + "; ".join(missed) if missed else "all musts met", f"({out.name})")
sys.exit(1 if missed else 0)
