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
from suite import chart, pages
from suite.results import FILE, Failure, Results
from suite.steps import STEPS

START = "| time | kuorum | kube-apiserver | ratio |\n|---|---|---|---|\n| median | 500 ms | 2 s | 4.0 × |"
FAULTS = """| scenario | p50 | kB per write |
|---|---|---|
| near-2ms | 4 / 9 | **30 / 20** |
| near-20ms | 22 / 60 | 9 / 20 |
| far-20ms | 43 / 80 | 9 / 20 |"""


class Manual(unittest.TestCase):
    def test_pages_and_chart_match_the_data(self):
        self.assertEqual(list(pages.outdated(Results.load(ROOT), ROOT)), [], "run benches/figures --render")

    def test_each_step_is_shown_once(self):
        names = [name for page in pages.PAGES for name in pages.MARKED.findall((ROOT / page).read_text())]
        self.assertCountEqual([name for name in names if name in STEPS], STEPS)

    def test_the_readme_claims_consistency_only_after_torture_has_passed(self):
        results = Results.load(ROOT)
        torture = results.steps["torture"]
        for violations, failure, verdict in (
            ("0", None, "found no violation in 900 operations"),
            ("0", "a crash", "**failed**"),
            ("1", None, "**failed**"),
        ):
            torture.blocks = [[["seed", "operations checked", "violations"], ["all", "900", violations]]]
            torture.failure = failure
            self.assertIn(f"torture.verdict -->{verdict}<!--", pages.filled(results, ROOT / "README.md"))
        del results.steps["torture"]
        self.assertRaisesRegex(Failure, "has no result", pages.filled, results, ROOT / "README.md")


class Command(unittest.TestCase):
    """Runs a copy of the command, with mocks for the programs that it starts."""

    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        for directory in "benches", "docs", "tests/support":
            shutil.copytree(ROOT / directory, self.root / directory, ignore=shutil.ignore_patterns("target"))
        (self.root / "README.md").write_text("It starts in <!-- figures: start.kuorum --><!-- end -->.")
        self.mock("server", "Server v1.2.3")
        self.mock("benches/start", START)
        self.mock("benches/faults", FAULTS)
        self.mock("mock-dependencies", "")

    def mock(self, name, output, status=0, redirection=""):
        (self.root / name).write_text(f"#!/bin/sh\necho '{output}' {redirection}\nexit {status}\n")
        (self.root / name).chmod(0o755)

    def figures(self, *arguments, status=0, setup=("--binary=`make it`", "--commit=abc")):
        command = [sys.executable, "benches/figures", "--tools=.", "--logs=logs", *setup, *arguments]
        servers = dict.fromkeys(["KUORUM_BIN", "PEER_APISERVER", "PEER_ETCD"], str(self.root / "server"))
        # A run without names must not find a real load generator.
        servers["KUORUM_LOAD"] = str(self.root / "absent")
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
        svg, panel = ElementTree.fromstring(self.read(pages.CHART)), list(chart.PANELS).index("start")
        ours, theirs = (svg.findall(f"*[@class='{side}']")[panel].get("width") for side in ("kuorum", "peer"))
        self.assertEqual(float(theirs) / float(ours), 4)

    def test_the_sizing_page_quotes_kuorums_side_of_the_faults(self):
        self.figures("faults")
        self.assertIn(FAULTS, self.read("docs/reliability.md"))
        self.assertRegex(self.read("docs/hardware.md"), "(?s)near -->22<.*far -->43<.*bytes -->30<")

    def test_one_step_is_repeated_alone_and_has_its_own_setup(self):
        before = Results.load(self.root).steps
        self.figures("start")
        after = Results.load(self.root).steps
        self.assertEqual([name for name in after if after[name] != before[name]], ["start"])
        caption = "<sub>`make it` at abc beside kube-apiserver 1.2.3 with etcd 1.2.3; "
        self.assertIn(f"{START}\n\n{caption}", self.read("docs/performance.md"))
        self.assertRegex(self.read(pages.CHART), " or make it .*beside kube-apiserver 1.2.3")

    def test_the_commit_is_that_of_the_checkout(self):
        def git(*arguments):
            command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
            return subprocess.check_output(command, cwd=self.root, text=True).strip()

        (self.root / ".gitignore").write_text("logs\n__pycache__\n")
        for arguments in ["init", "--quiet"], ["add", "."], ["commit", "--no-gpg-sign", "--message=test"]:
            git(*arguments)
        # The second run finds the files that the first has written.
        for suffix in "", "", "-dirty":
            self.mock("server", f"Server v1.2.3{suffix}")
            self.figures("start", setup=["--binary=`make it`"])
            commit = Results.load(self.root).steps["start"].setup.commit
            self.assertEqual(commit, git("rev-parse", "--short=8", "HEAD") + suffix)

    def test_a_failure_stays_until_the_step_is_named_again(self):
        self.mock("benches/start", START, status=3)
        self.figures("start", status=1)
        self.mock("benches/start", START)
        self.assertRegex(self.figures(status=1), "start +FAILED")
        self.assertIn(f"failed:** `start` exited with status 3.\n\n{START}", self.read("docs/performance.md"))
        self.assertNotIn("500 ms", self.read("README.md") + self.read(pages.CHART))
        self.figures("start")
        self.assertNotIn("This step failed", self.read("docs/performance.md"))

    def test_a_step_without_its_input_keeps_its_result_and_does_not_stop_the_others(self):
        before = Results.load(self.root).steps["crds"]
        self.assertIn("lacks --crds", self.figures("crds", "start", status=1))
        self.assertEqual(Results.load(self.root).steps["crds"], before)
        self.assertIn(START, self.read("docs/performance.md"))

    def test_a_binary_of_unknown_origin_is_not_measured(self):
        saved = self.read(FILE)
        self.assertIn("lacks --binary", self.figures("start", status=1, setup=[]))
        self.assertEqual(self.read(FILE), saved)

    def test_a_binary_that_is_replaced_during_a_step_gives_no_result(self):
        saved = self.read(FILE)
        self.mock("benches/start", "# another build", redirection=">>server")
        self.assertIn("was replaced", self.figures("start", status=1))
        self.assertEqual(self.read(FILE), saved)

    def test_failed_seeds_are_counted(self):
        self.mock("simulate", "  700  operation, read\n  500  operation, write\n2 of 9 seeds failed: [1, 4]", status=1)
        self.figures("simulation", status=1)
        rows = "| seeds that passed | 7 |\n| seeds that failed | 2 |\n| operations | 1,200 |"
        self.assertIn(rows, self.read("docs/reliability.md"))

    def test_torture_must_reach_its_operations(self):
        report = dict.fromkeys(["events", "undecided", "cut_off", "violations"], 0)
        report |= {"seed": 1, "seconds": 9, "operations": 200, "faults": {"kill": 1}, "failures": {"reset": 2}}
        self.mock("kuorum-previous", "kuorum 0.3.0")
        self.mock("torture", json.dumps(report), redirection='>"${1#--json=}"')
        self.assertIn("ended before", self.figures("torture", "--operations=1201", status=1))
        self.figures("torture", "--operations=1200")
        self.assertRegex(self.read("docs/reliability.md"), r"\| all [ |]+ 1,200 .*\n\n.*kill \(6\).*\n\n.*reset \(12\)")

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
            self.figures("conformance", f"--kubeconfig={os.devnull}", status=status)
        self.assertIn("| 12 | 0 |", self.read("docs/reliability.md"))

    def test_a_marker_without_an_end_loses_no_text(self):
        text = "A <!-- figures: cpu.ratio --> sentence <!-- figures: cpu.peer --><!-- end -->"
        (self.root / "README.md").write_text(text)
        self.assertIn("a marker in README.md", self.figures("--render", status=1))
        self.assertEqual(self.read("README.md"), text)


if __name__ == "__main__":
    unittest.main()
