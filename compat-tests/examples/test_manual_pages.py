"""Keeps the guides short, and checks every link and every mention of a page. It needs no build."""

import re
from collections import Counter
from functools import cache
from pathlib import Path

from harness import ROOT, run
from pytest import mark

pytestmark = [mark.stage("manual-examples"), mark.gate]

# Words are counted as by `wc -w`. The total includes the README.
WORDS_MAX, GUIDE_WORDS_MAX = 17_500, 1_250
FENCED = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\(([^)\s]+)\)")
MENTION = re.compile(r"(?<![\w/.:-])(?:\.\./)*(\w[\w/-]*\.md)(?:#([\w-]+))?")
# A section that is named by its title, before or after its page.
TITLED = [
    re.compile(r'"(?P<title>[A-Z][^"\\\n]*)\\?" (?:in|of) `?(?P<page>docs/[\w/-]+\.md)'),
    re.compile(r'(?P<page>docs/[\w/-]+\.md)`?, ["«](?P<title>[A-Z][^"»\n]*)["»]'),
]


def slug(title):
    """Returns the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", LINK.sub("", title).strip().lower()).replace(" ", "-")


@cache
def anchors(page):
    counts = Counter(map(slug, re.findall(r"^#+ (.*)", FENCED.sub("", page.read_text()), re.MULTILINE)))
    return {f"{name}-{n}" if n else name for name, count in counts.items() for n in range(count)}


def exists(file, anchor):
    return file.exists() and (not anchor or file.suffix != ".md" or anchor in anchors(file))


def links(text):
    prose = re.sub(r"`[^`\n]*`", "", FENCED.sub("", text))
    return [target for target in LINK.findall(prose) if not re.match(r"\w+:", target)]


def broken_links(page):
    def works(target):
        path, _, anchor = target.partition("#")
        return exists(page.parent / path if path else page, anchor)

    return [target for target in links(page.read_text()) if not works(target)]


def broken_mentions(root, name):
    """A path that begins with docs/ is checked in every file. In the source, so is any other name of a page."""
    data = (root / name).read_bytes()
    text = data.decode(errors="replace") if b".md" in data else ""
    is_source = name.parts[0] == "src" and name.suffix == ".rs"
    others = [root, root / "docs", root / "docs/reference", root / name.parent] if is_source else []
    broken = []
    for found in MENTION.finditer(text):
        folders = [root] if found[1].startswith("docs/") else others
        if folders and not any(exists(folder / found[1], found[2]) for folder in folders):
            broken.append(found[0])
    titled = (found for pattern in TITLED for found in pattern.finditer(text))
    return broken + [found[0] for found in titled if not exists(root / found["page"], slug(found["title"]))]


def broken_references(root, names):
    found = [(name, it) for name in names for it in broken_mentions(root, name)]
    found += [(name, it) for name in names if name.suffix == ".md" for it in broken_links(root / name)]
    return [f"{name}: {it}" for name, it in dict.fromkeys(found)]


def faults_of_guides(root):
    guides = sorted(root.glob("docs/*.md"))
    words = {page: len(page.read_text().split()) for page in (root / "README.md", *guides)}
    faults = [f"the guides have {sum(words.values())} words"] if sum(words.values()) > WORDS_MAX else []
    for guide in guides:
        if words[guide] > GUIDE_WORDS_MAX:
            faults.append(f"{guide.name} has {words[guide]} words")
        reference, last = f"reference/{guide.name}", guide.read_text().strip().rpartition("\n\n")[2]
        if (guide.parent / reference).exists() and reference not in (it.partition("#")[0] for it in links(last)):
            faults.append(f"{guide.name} does not end with a link to its reference")
    return faults


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return [Path(name) for name in files]


def test_the_guides_are_short_and_end_with_a_link_to_their_reference():
    assert faults_of_guides(ROOT) == [], "move what is not the ordinary case to docs/reference"


def test_every_link_and_every_mention_of_a_page_works():
    listed = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT).split("\0")
    # This file has the broken samples.
    names = [Path(name) for name in listed if (ROOT / name).is_file() and not (ROOT / name).samefile(__file__)]
    assert Path("README.md") in names
    assert broken_references(ROOT, names) == []


def test_long_guides_and_a_missing_last_link_are_found(tmp_path):
    guides = {
        "README.md": "word " * (WORDS_MAX - 2 * GUIDE_WORDS_MAX),
        "docs/full.md": "word " * (GUIDE_WORDS_MAX - 1) + "\n\n[reference](reference/full.md#limits)\n",
        "docs/long.md": "[reference](reference/long.md)\n\n" + "word " * GUIDE_WORDS_MAX,
    }
    write(tmp_path, guides | {"docs/reference/full.md": "", "docs/reference/long.md": ""})
    assert faults_of_guides(tmp_path) == [
        f"the guides have {WORDS_MAX + 1} words",
        f"long.md has {GUIDE_WORDS_MAX + 1} words",
        "long.md does not end with a link to its reference",
    ]


def test_missing_pages_anchors_and_sections_are_found(tmp_path):
    files = {
        "docs/a.md": "# A `node's` [log](a.md)\n## Twice\n## Twice\n```sh\n# comment [x](code.md)\n```\n",
        "docs/good.md": "[x](a.md#a-nodes-log) [x](a.md#twice-1) [x](https://example.com/docs/b.md) `[x](code.md)`",
        "docs/bad.md": "[x](b.md) [x](a.md#comment) [x](#twice) ![x](b.svg)",
        "alerts.yaml": 'docs/a.md#twice, docs/a.md#gone, docs/b.md. "Twice" in docs/a.md, and "Gone" in docs/a.md',
        "src/lib.rs": '//! `a.md`, `b.md`, and (`docs/a.md`, "Gone")',
    }
    assert broken_references(tmp_path, write(tmp_path, files)) == [
        "alerts.yaml: docs/a.md#gone",
        "alerts.yaml: docs/b.md",
        'alerts.yaml: "Gone" in docs/a.md',
        "src/lib.rs: b.md",
        'src/lib.rs: docs/a.md`, "Gone"',
        "docs/bad.md: b.md",
        "docs/bad.md: a.md#comment",
        "docs/bad.md: #twice",
        "docs/bad.md: b.svg",
    ]
