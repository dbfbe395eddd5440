#!/usr/bin/env python3
"""Holds what a client's own test suite did against the list of what it does on Apache Kafka.

    expected.py --client NAME --target katomic|kafka --expected FILE [--write]
                (--gotest FILE | --librdkafka FILE... | --libtest FILE | --lines FILE)

Prints lines `client<TAB>test<TAB>result<TAB>note`, as results.py does, and on standard error the counts of both.

Suites shrink silently: a test is left out, or runs fewer subtests, if the broker does not advertise an API. So every test of
the list must have run and passed, with at least as many subtests (with CASE set, only what ran). The list has a line for each:

    TEST SUBTESTS                               it passes on Apache Kafka, with so many subtests
    TEST SUBTESTS TARGET [SUBTESTS]: REASON     on TARGET (kafka, katomic or both) it need not pass; so many subtests still must.
                                                The target commit-order is Katomic without TXN_ORDER=send
    ... REASON /PATTERN/                        if it says nothing else than such lines

`--write` writes the list after a run against Apache Kafka; the reasons stay.
"""

import argparse
import dataclasses
import json
import os
import pathlib
import re
import sys


@dataclasses.dataclass
class Test:
    result: str = "fail"
    subtests: int = 0
    note: str = "it did not end"


def gotest(file):
    """What `go tool test2json` makes of a run. Where one test holds a whole suite, its subtests are the tests."""
    tests, said, failed = {}, {}, {}
    for line in pathlib.Path(file).read_text(errors="replace").splitlines():
        event = json.loads(line) if line.startswith("{") else {}
        full = event.get("Test", "").removeprefix("TestIntegration/")
        name, _, subtest = full.partition("/")
        if not name or full == "TestIntegration":
            continue
        test = tests.setdefault(name, Test())
        match event["Action"]:
            case "output":
                said.setdefault(full, []).append(event["Output"])
            case "pass" if subtest:
                test.subtests += 1
            case "fail" if subtest:
                failed.setdefault(name, []).append(full)
            case "pass" | "fail" | "skip" as result if not subtest:
                test.result = result
                test.note = "" if result == "pass" else "".join(
                    text for part in (name, *failed.get(name, [])) for text in said.get(part, [])
                    if not re.match(r"\s*(===|---)|\s*$", text))
    return tests


def librdkafka(files):
    """The output of librdkafka's test-runner, one run a file, which is named after it. It ends with a table."""
    tests = {}
    words = {"PASSED": "pass", "FAILED": "fail", "SKIPPED": "skip"}
    for file in map(pathlib.Path, files):
        text = re.sub(r"\x1b\[[0-9;]*m", "", file.read_text(errors="replace"))
        # Some tests come with a second one, which needs no broker.
        rows = re.findall(r"^\| (\d\S+) +\| +([A-Z]+) \|[^|]*\|(.*)$", text, re.MULTILINE)
        rows = [row for row in rows if not (row[0].endswith("_local") and "negative test flags" in row[2])]
        failure = re.search(r" failed at .*###\n(.*)", text)
        test = Test("fail", len(re.findall(r"\[ \S+:\d+.*: PASS \(", text)), failure[1] if failure else text[-300:].strip())
        if rows and not failure:
            test.result = next((words[word] for word in words if word != "PASSED" and any(row[1] == word for row in rows)), "pass")
            test.note = " ".join(f"{name}: {said}" for name, word, said in rows if word != "PASSED")
        tests[file.stem] = test
    return tests


def libtest(file):
    """What Rust's test harness prints."""
    text = pathlib.Path(file).read_text(errors="replace")
    said = dict(re.findall(r"^---- (\S+) stdout ----\n(.*?)\n\n(?=----|failures:)", text, re.MULTILINE | re.DOTALL))
    words = {"ok": "pass", "FAILED": "fail", "ignored": "skip"}
    return {name: Test(words[word], 0, "" if word == "ok" else said.get(name, reason)) for name, word, reason in
            re.findall(r"^test (\S+) \.\.\. (ok|FAILED|ignored)(?:, (.*))?$", text, re.MULTILINE)}


def lines(file):
    """`test<TAB>result<TAB>subtests<TAB>note`, of suites without a known test runner."""
    rows = (line.split("\t") for line in pathlib.Path(file).read_text().splitlines())
    return {name: Test(result, int(subtests), note) for name, result, subtests, note in rows}


@dataclasses.dataclass
class Expected:
    subtests: int
    target: str = ""
    at_least: int = 0
    reason: str = ""
    pattern: str = ""

    def excuses(self, test, target):
        order = f"{os.environ.get('TXN_ORDER') or 'commit'}-order" if target == "katomic" else target
        return (self.target in (target, order, "both") and test.subtests >= self.at_least
                and all(re.search(self.pattern, line) for line in test.note.splitlines()))

    def line(self, name):
        at_least = f" {self.at_least}" if self.at_least else ""
        pattern = f" /{self.pattern}/" if self.pattern else ""
        excuse = f" {self.target}{at_least}: {self.reason}{pattern}" if self.target else ""
        return f"{name} {self.subtests}{excuse}"


def read(file):
    """The head of the list, which says what it is, and its tests."""
    head, tests = [], {}
    for line in file.read_text().splitlines() if file.exists() else []:
        if line.startswith("#") or not line:
            head.append(line)
            continue
        found = re.fullmatch(r"(\S+) (\d+)(?: (kafka|katomic|commit-order|both)(?: (\d+))?: (.+?)(?: /(.+)/)?)?", line)
        if not found:
            sys.exit(f"{file}: not understood: {line}")
        name, subtests, target, at_least, reason, pattern = found.groups()
        tests[name] = Expected(int(subtests), target or "", int(at_least or 0), reason or "", pattern or "")
    return head, tests


def judge(test, expected, target):
    """Result and note of one test that the list has."""
    note = " ".join(test.note.split())[:300]
    if test.result == "pass" and test.subtests >= expected.subtests:
        return "pass", f"{test.subtests} subtests" if test.subtests else ""
    if test.result == "pass":
        note = f"{test.subtests} subtests ran, {expected.subtests} are expected"
    if expected.excuses(test, target):
        return "skip", f"{expected.reason} ({test.result}: {note})"
    return "fail", note or "skipped"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--client", required=True)
    parser.add_argument("--target", required=True)
    parser.add_argument("--expected", type=pathlib.Path, required=True)
    parser.add_argument("--write", action="store_true")
    for reader in gotest, librdkafka, libtest, lines:
        parser.add_argument(f"--{reader.__name__}", nargs="+" if reader is librdkafka else None)
    options = parser.parse_args()
    ran = {}
    for reader in gotest, librdkafka, libtest, lines:
        if given := getattr(options, reader.__name__):
            ran.update(reader(given))

    head, expected = read(options.expected)
    if options.write:
        for name, test in ran.items():
            expected.setdefault(name, Expected(0)).subtests = test.subtests
        text = head + [expected[name].line(name) for name in expected if name in ran]
        options.expected.write_text("\n".join(text) + "\n")
    if os.environ.get("CASE"):
        expected = {name: known for name, known in expected.items() if name in ran}
    missing = Test(note="it did not run")
    for name in [*expected, *(name for name in ran if name not in expected)]:
        result, note = judge(ran.get(name, missing), expected.get(name, Expected(0)), options.target)
        print(options.client, name, result, note, sep="\t")
    subtests = [sum(test.subtests for test in tests.values()) for tests in (ran, expected)]
    print(f"{options.client}: {len(ran)} tests with {subtests[0]} subtests ran; "
          f"on Apache Kafka {len(expected)} with {subtests[1]}", file=sys.stderr)


if __name__ == "__main__":
    main()
