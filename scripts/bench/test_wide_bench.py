"""Runs the benchmark of limited links at its smallest size."""

from harness import shell
from pytest import mark


@mark.stage("bench-wide", flags=("", "--nodes 3"))
@mark.full
@mark.alone
@mark.profile("release")
@mark.needs("root", "ip", "nft", "java", "go", "make")
def test_every_row_of_limited_links_gives_figures(binary, size):
    shell(f"scripts/bench.sh --quick --only wide {size.flags}", KATOMIC_BIN=binary)
