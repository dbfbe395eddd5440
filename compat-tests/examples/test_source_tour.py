"""Compares the tour in docs/internals/architecture.md with the source.

The text of a link to a Rust file names an item of that file. A code block is an excerpt of the last linked file.
"""

import re
import textwrap

from harness import ROOT
from pytest import mark

pytestmark = [mark.stage("manual-examples"), mark.gate]

DOCS = ROOT / "docs/internals"
PAGE = (DOCS / "architecture.md").read_text()
LINK = re.compile(r"\[([^\]]+)\]\(([^)]+)\)")
BLOCK = re.compile(r"^```\w*\n(.*?)^```", re.MULTILINE | re.DOTALL)


def defines(source, item):
    """Returns whether formatted Rust defines `name` at its top level, or `Type::name` in an `impl` of that type."""
    owner, _, name = item.rpartition("::")
    if owner:
        bodies = re.findall(rf"^impl\b.* {re.escape(owner)}(?:<.*>)? \{{\n((?s:.*?))^\}}", source, re.MULTILINE)
        source = textwrap.dedent("".join(bodies))
    definition = rf"^(pub(\(.*?\))? )?(async )?(fn|struct|enum|trait|static|const) {re.escape(name)}\b"
    return bool(re.search(definition, source, re.MULTILINE))


def has_excerpt(source, excerpt):
    """Returns whether the excerpt equals consecutive lines of the source, without their common indentation."""
    lines, length = source.splitlines(keepends=True), excerpt.count("\n")
    return any(textwrap.dedent("".join(lines[start:start + length])) == excerpt for start in range(len(lines)))


def test_a_mention_or_another_types_method_is_no_definition():
    source = "// fn start\nimpl<S> Log<S> {\n    pub(super) fn submit() {}\n}\nimpl Wal {\n    fn append() {}\n}\n"
    assert defines(source, "Log::submit") and defines(source, "Wal::append")
    assert not any(defines(source, item) for item in ("start", "submit", "Log", "Log::sub", "Log::append"))


def test_an_excerpt_may_not_skip_or_shorten_a_line():
    source = "  one\n    two\n  three\n"
    assert has_excerpt(source, "one\n  two\n")
    assert not has_excerpt(source, "one\nthree\n") and not has_excerpt(source, "on\n")


def test_each_linked_file_defines_the_item_that_its_link_names():
    links = [(text.strip("`"), target) for text, target in LINK.findall(PAGE) if ".rs" in target]
    assert len(links) >= 15
    assert not [target for _, target in links if "#" in target], "line numbers go out of date"
    assert not [(item, target) for item, target in links if not defines((DOCS / target).read_text(), item)]


def test_the_excerpts_equal_the_source():
    blocks = list(BLOCK.finditer(PAGE, PAGE.index("## The path of")))
    assert blocks
    for block in blocks:
        _, target = LINK.findall(PAGE, 0, block.start())[-1]
        assert has_excerpt((DOCS / target).read_text(), block[1]), f"{target} does not contain:\n{block[1]}"
