"""The table of rules on a client's name is the only place with such rules, and each row names a test that exists."""

import re

from harness import ROOT
from pytest import mark

pytestmark = [mark.gate, mark.profile("debug"), mark.stage("checkers")]
TABLE = ROOT / "src/leader/request/habits.rs"


def test_each_row_names_a_test_that_exists():
    rows = re.findall(r"((?:///.*\n)+)pub\(crate\) const (\w+): Habit", TABLE.read_text())
    assert len(rows) == TABLE.read_text().count(": Habit =") > 0
    for comment, habit in rows:
        tests = re.findall(r"Test: (?:`(\w+)` in )?`([\w./-]+)`", comment.replace("\n///", ""))
        assert len(tests) == comment.count("Test:") > 0, habit
        for name, file in tests:
            text = (ROOT / file).read_text()
            assert not name or re.search(rf"(fn|def) {name}\(", text), f"{habit}: {file} has no {name}"


def test_no_other_source_compares_a_client_id_or_a_software_name_with_a_constant():
    rule = re.compile(r'(client_id|software)(\(\))?(\.(contains|starts_with|ends_with)\(| [=!]= )[&*]*("|[A-Z_]{4})')
    for file in ROOT.glob("src/**/*.rs"):
        if not {"tests", "sim", "tests.rs"} & set(file.relative_to(ROOT).parts):
            assert not rule.search(file.read_text().partition("#[cfg(test)]")[0]), file
