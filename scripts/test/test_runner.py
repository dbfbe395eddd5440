"""Tests how stages are selected, reported and resumed."""

import subprocess
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent


class RunnerTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_stages(self, stages):
        script = f'set -euo pipefail; . "$0"; tier gate; {stages}; run_stages passed "${{stages[@]}}"'
        words = ["bash", "-c", script, HERE / "runner.sh"]
        return subprocess.run(words, cwd=self.folder, capture_output=True, text=True, check=False)

    def test_a_failure_inside_a_function_ends_the_run_and_is_in_the_table(self):
        run = self.run_stages("f() { false; true; }; stage a - true; stage b - f; stage c - touch c")
        self.assertEqual(run.returncode, 1)
        self.assertRegex(run.stdout, r"=== stages\na +\d+ s  passed\nb +\d+ s  FAILED")
        self.assertFalse((self.folder / "c").exists())

    def test_a_failed_run_resumes_and_a_complete_run_starts_again(self):
        stages = "stage a - sh -c 'echo a >>ran'; stage b - test -e repaired"
        self.assertEqual(self.run_stages(stages).returncode, 1)
        (self.folder / "repaired").touch()
        for expected in ("a\n", "a\na\n"):
            self.assertEqual(self.run_stages(stages).returncode, 0)
            self.assertEqual((self.folder / "ran").read_text(), expected)

    def test_a_stage_over_its_budget_passes_with_a_warning(self):
        run = self.run_stages("slow() { SECONDS=$((SECONDS + 61)); }; stage a 60 slow; stage b 60 true")
        self.assertEqual((run.returncode, run.stderr), (0, "warning: a passed, but over its budget of 60 s\n"))

    def test_stage_names_are_unique(self):
        lines = subprocess.check_output([HERE.parent / "test.sh", "--list"], text=True).splitlines()
        self.assertEqual(len({line.split()[1] for line in lines}), len(lines))

    def test_an_unknown_stage_is_refused_before_any_stage_runs(self):
        words = [HERE.parent / "test.sh", "--only", "linters", "lintres"]
        run = subprocess.run(words, capture_output=True, text=True, check=False)
        self.assertEqual((run.returncode, run.stdout), (2, ""))
        self.assertIn("no such stage: lintres", run.stderr)
