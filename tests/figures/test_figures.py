"""The manual shows benches/results.json, and benches/figures records only what has happened."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from suite import pages
from suite.results import FILE, Outcome, Results
from suite.steps import STEPS

START = "| time | kuorum | kube-apiserver | ratio |\n|---|---|---|---|\n| median | 500 ms | 2 s | 4.0 × |"


class Manual(unittest.TestCase):
    def test_pages_and_chart_match_the_data(self):
        self.assertEqual(list(pages.outdated(Results.load(ROOT), ROOT)), [], "run benches/figures --render")

    def test_each_step_is_shown_once(self):
        names = [name for page in pages.PAGES for name in pages.MARKED.findall((ROOT / page).read_text())]
        self.assertCountEqual([name for name in names if name in STEPS], STEPS)

    def test_the_readme_claims_consistency_only_after_torture_has_passed(self):
        def torture(violations, failure=None):
            table = [["seed", "operations checked", "violations"], ["all", "900", violations]]
            return {"torture": Outcome([table], failure)}

        def readme(steps):
            return pages.filled(Results(steps=steps), ROOT / "README.md")

        self.assertIn("found no violation in 900 operations", readme(torture("0")))
        for steps, verdict in ({}, "was not run"), (torture("0", "a crash"), "failed"), (torture("1"), "failed"):
            self.assertRegex(readme(steps), rf"torture.verdict -->\W*{verdict}")
            self.assertNotIn("violation", readme(steps))


class Command(unittest.TestCase):
    """Runs a copy of the command, with mocks for the programs that it starts."""

    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        for directory in "benches", "docs", "tests/support":
            shutil.copytree(ROOT / directory, self.root / directory, ignore=shutil.ignore_patterns("target", "*.json"))
        (self.root / "README.md").write_text("It starts in <!-- figures: start.kuorum --><!-- end -->.")
        self.mock("server", "version 1")
        self.mock("benches/start", START)

    def mock(self, name, output, status=0, redirection=""):
        (self.root / name).write_text(f"#!/bin/sh\necho '{output}' {redirection}\nexit {status}\n")
        (self.root / name).chmod(0o755)

    def figures(self, *arguments, status=0):
        command = [sys.executable, "benches/figures", "--tools=.", "--logs=logs", *arguments]
        servers = dict.fromkeys(["KUORUM_BIN", "PEER_APISERVER", "PEER_ETCD"], str(self.root / "server"))
        done = subprocess.run(
            command, cwd=self.root, env=os.environ | servers, capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout + done.stderr

    def read(self, name):
        return (self.root / name).read_text()

    def test_a_result_reaches_the_pages_and_the_chart(self):
        self.figures("start")
        self.assertIn(START, self.read("docs/performance.md"))
        self.assertIn("-->500 ms<!--", self.read("README.md"))
        bars = {bar.get("class"): bar.get("width") for bar in ElementTree.fromstring(self.read(pages.CHART))}
        self.assertEqual(float(bars["peer"]) / float(bars["kuorum"]), 4)

    def test_a_failure_stays_until_the_step_is_repeated_on_request(self):
        self.mock("benches/start", START, status=3)
        self.figures("start", status=1)
        self.mock("benches/start", START)
        self.figures("start", status=1)
        self.assertIn(f"failed:** `start` exited with status 3.\n\n{START}", self.read("docs/performance.md"))
        self.assertNotIn("500 ms", self.read("README.md") + self.read(pages.CHART))
        self.figures("start", "--again")
        self.assertNotIn("This step failed", self.read("docs/performance.md"))

    def test_a_step_without_its_input_does_not_stop_the_others(self):
        self.assertIn("lacks --crds", self.figures("crds", "start", status=1))
        self.assertIn(f"crds -->\n\n{pages.NOT_MEASURED}", self.read("docs/performance.md"))
        self.assertEqual(list(Results.load(self.root).steps), ["start"])

    def test_another_binary_is_rejected(self):
        self.figures("start")
        saved = self.read(FILE)
        self.mock("server", "version 1\nof another build")
        self.assertIn("delete it to begin a new run", self.figures("start", "--again", status=1))
        self.assertEqual(self.read(FILE), saved)

    def test_another_machine_is_rejected(self):
        Results({"machine": "a mainframe"}).save(self.root)
        self.assertIn("is of a mainframe", self.figures("start", status=1))

    def test_failed_seeds_are_counted(self):
        self.mock("simulate", "  700  operation, read\n  500  operation, write\n2 of 9 seeds failed: [1, 4]", status=1)
        self.figures("simulation", status=1)
        rows = "| seeds that passed | 7 |\n| seeds that failed | 2 |\n| operations | 1,200 |"
        self.assertIn(rows, self.read("docs/reliability.md"))

    def test_torture_must_reach_its_operations(self):
        report = dict.fromkeys(["events", "undecided", "cut_off", "violations"], 0)
        report |= {"seed": 1, "seconds": 9, "operations": 200, "faults": {"kill": 1}}
        self.mock("torture", json.dumps(report), redirection='>"${1#--json=}"')
        self.assertIn("ended before", self.figures("torture", "--operations=1201", status=1))
        self.figures("torture", "--operations=1200", "--again")
        self.assertRegex(self.read("docs/reliability.md"), r"\| all [ |]+ 1,200 .*\n\n.*kill \(6\)")

    def test_a_fuzz_target_that_crashes_fails_the_step(self):
        for directory in "fuzz", "corpus":
            (self.root / directory).mkdir()
        for target, status in ("json", 77), ("yaml", 0):
            self.mock(f"fuzz/{target}", "stat::number_of_executed_units: 50", status, ">&2")
        self.figures("fuzz", status=1)
        self.assertIn("| `json` | 50 | **failed** |\n| `yaml` | 50 | passed |", self.read("docs/reliability.md"))

    def test_conformance_does_not_pass_without_tests(self):
        self.mock("e2e.test", "v1.37.0")
        for passed, status in (0, 1), (12, 0):
            self.mock("ginkgo", f"SUCCESS! -- {passed} Passed | 0 Failed | 0 Pending | 70 Skipped")
            self.figures("conformance", "--again", f"--kubeconfig={os.devnull}", status=status)
        self.assertIn("| 12 | 0 |", self.read("docs/reliability.md"))

    def test_a_marker_without_an_end_loses_no_text(self):
        text = "A <!-- figures: cpu.ratio --> sentence <!-- figures: cpu.peer --><!-- end -->"
        (self.root / "README.md").write_text(text)
        self.assertIn("a marker in README.md", self.figures("--render", status=1))
        self.assertEqual(self.read("README.md"), text)


if __name__ == "__main__":
    unittest.main()
