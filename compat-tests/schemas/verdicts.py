"""Asks Katomic and the Java judges about pairs of schemas, and counts the outcomes."""

import json
import os
import subprocess
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
MANUAL = " ".join((HERE / "../../docs/reference/schema-formats.md").read_text().split())
EXAMPLES = 4

# The writer's text and the reader's.
Pair = tuple[str, str]
Verdict = dict[str, Any]


def ask(command: list[str], schema_type: str, pairs: list[Pair]) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "pairs")
        path.write_text(json.dumps([{"format": schema_type, "old": old, "new": new} for old, new in pairs]))
        done = subprocess.run(
            command, env=os.environ | {"SCHEMA_PAIRS": str(path)}, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise SystemExit(f"{done.stdout}{done.stderr}schemas: FAIL")
        return list(json.loads(path.with_suffix(".verdicts").read_text()))


def katomic(schema_type: str, pairs: list[Pair]) -> list[Verdict]:
    built = os.environ.get("KATOMIC_UNIT_TESTS")
    tests = [built] if built else ["cargo", "test", "--locked", "--lib", "--"]
    return ask([*tests, "--ignored", "schemas::tests::judged"], schema_type, pairs)


def java(schema_type: str, pairs: list[Pair]) -> list[Verdict]:
    return ask(["java", "-XX:TieredStopAtLevel=1", str(HERE / "Judge.java")], schema_type, pairs)


class Tally:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.failed = False

    def count(self, judge: str, outcome: str) -> None:
        self.counts[f"{judge}: {outcome}"] += 1

    def check(self, judge: str, agrees: bool, outcome: str, *evidence: object, rule: str | None = None) -> None:
        """Counts an outcome of Katomic. If the judge disagrees, `rule` must quote the reason from the manual."""
        if agrees:
            self.count(judge, f"agrees, {outcome}")
        elif rule and rule in MANUAL:
            self.count(judge, f'differs, {outcome} by the rule "{rule}"')
        else:
            self.failed = True
            label = f"{judge}: UNEXPLAINED, {outcome}"
            self.counts[label] += 1
            if self.counts[label] <= EXAMPLES:
                print(label, *evidence, sep="\n    ")

    def validity(self, judge: str, pair: Pair, ours: Verdict, errors: list[str | None]) -> bool:
        """Compares the verdicts on each schema, and returns whether all call both valid."""
        for text, own, other in zip(pair, ours["errors"], errors, strict=True):
            self.check(judge, bool(own) == bool(other), "invalid" if own else "valid", text, own or other)
        return not any(ours["errors"] + errors)


def outcome_of(verdict: Verdict) -> str:
    return "incompatible" if verdict["findings"] else "compatible"
