"""Runs the console blocks that the manual marks with `<!-- run -->`, and compares their output.

A page has one new node and one shell. `<!-- run: NAME=VALUE -->` gives the node settings, and `…` stands for any text.
"""

import re

from console_blocks import matches, play
from harness import ROOT
from pytest import mark

pytestmark = [mark.stage("manual-examples"), mark.gate, mark.profile("debug")]

MARK = re.compile(r"^ *<!-- run\b:?(.*?)-->\n", re.MULTILINE)
BLOCK = re.compile(MARK.pattern + r"\s*```console\n((?s:.*?))^ *```", re.MULTILINE)
PAGES = [page for page in (ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))) if MARK.search(page.read_text())]


def test_an_output_may_differ_only_in_white_space_and_at_an_ellipsis():
    assert matches("NAME  LAG\norders …\n", "NAME LAG\norders 3\ninvoices 0\n")
    assert not matches("orders 1 2", "orders 12")
    assert not matches("", "error")


@mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_commands_print_what_the_page_shows(case, page):
    text = page.read_text()
    blocks = BLOCK.findall(text)
    assert len(blocks) == len(MARK.findall(text)), "a mark has no console block"
    play(case, blocks, {})
