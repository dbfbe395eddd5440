"""Counts the log entries of running producers' transactions."""

from .nodes import Cluster
from .waiting import Failure

# A busy producer takes one entry. The rest allows for the transactions that are open during a count.
ONE_ENTRY_MAX = 1.1
WINDOWS, WINDOW_COMMITS = 10, 30


def entries_per_commit(cluster: Cluster) -> float:
    """Counts during the next commits of all producers."""
    leader = cluster.leader()

    def counts() -> list[float]:
        return leader.metrics("katomic_txn_raft_entries_total", 'katomic_txn_total{result="committed"}')

    entries_before, commits_before = counts()

    def ratio() -> float | None:
        entries, commits = counts()
        is_enough = commits >= commits_before + WINDOW_COMMITS
        return (entries - entries_before) / (commits - commits_before) if is_enough else None

    return cluster.case.wait(f"{WINDOW_COMMITS} commits", ratio, 0.1)


def await_one_entry(cluster: Cluster) -> None:
    """Waits until transactions take one entry. A producer's first are logged, and so are more if the machine stalls."""
    found = []
    for _ in range(WINDOWS):
        found.append(round(entries_per_commit(cluster), 2))
        if found[-1] <= ONE_ENTRY_MAX:
            return
    raise Failure(f"a transaction does not take one entry, but {found}")
