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
from suite import chart, headlines, latency, pages
from suite.results import FILE, Failure, Outcome, Results
from suite.steps import STEPS

START = "| time | kuorum | kube-apiserver | ratio |\n|---|---|---|---|\n| median | 500 ms | 2 s | 4.0 × |"


class Rounding(unittest.TestCase):
    def test_a_headline_has_the_digits_that_its_noise_allows(self) -> None:
        for runs, expected in (
            (["8.4 ×", "7.7 ×", "8.2 ×"], "8 ×"),
            (["8.4 ×", "8.3 ×", "8.2 ×"], "8.3 ×"),
            (["12.0 ×", "14.2 ×", "16.0 ×"], "14 ×"),
            (["5,985 MB", "5,700 MB", "6,200 MB"], "6,000 MB"),
            (["1.1 s", "940 ms", "930 ms"], "940 ms"),
            (["323 ms"], "320 ms"),
        ):
            self.assertEqual(headlines.rounded_median(runs), expected)

    def test_a_cell_without_a_unit_is_refused(self) -> None:
        self.assertRaisesRegex(Failure, "not a number with a known unit", headlines.rounded_median, ["8"])


class Manual(unittest.TestCase):
    def test_pages_and_chart_match_the_data(self):
        self.assertEqual(list(pages.outdated(Results.load(ROOT), ROOT)), [], "run benches/figures --render")

    def test_each_step_is_shown_once(self):
        names = [name for page in pages.PAGES for name in pages.MARKED.findall((ROOT / page).read_text())]
        self.assertCountEqual([name for name in names if name in STEPS], STEPS.keys() - {"peer-limits", "peer-size"})

    def test_each_result_has_a_step(self) -> None:
        self.assertLessEqual(Results.load(ROOT).steps.keys(), STEPS.keys())

    def test_no_block_is_empty(self) -> None:
        self.assertRaisesRegex(Failure, "has no result", pages.contents, Results({}), "latency")

    def test_a_saturated_server_has_no_ratio(self) -> None:
        table = [
            ["latency", "kuorum", "kube-apiserver", "ratio"],
            ["PUT, 50 /s", "900 µs; 2 ms", "9 ms; 20 ms", "10.0 ×"],
            ["PUT, 200 /s", "1 ms; 2 ms", "80 ms; 1 s", "80.0 ×"],
            ["PUT, 500 /s", "1 ms; 2 ms", "1.2 s; 2 s", "1200.0 ×"],
            ["LIST, 50 /s", "50 ms; 60 ms", "100 ms; 200 ms", "2.0 ×"],
            ["LIST, 200 /s", "1 s; 2 s", "100 ms; 200 ms", "0.1 ×"],
        ]
        ratios = [row[-1] for row in latency.mark_saturated(table)]
        self.assertEqual(ratios, ["ratio", "10.0 ×", "80.0 ×", "saturated", "2.0 ×", "saturated"])

    def test_the_peers_limits_are_in_the_same_table(self) -> None:
        setup = Results.load(ROOT).steps["limits"].setup
        columns = ["healthy", "results", "CPU", "memory"]
        ours = [["90 nodes", *columns], ["Steady", "yes", "", "1 %", "2 MB"], ["Crash", "yes", "", "3 %", "4 MB"]]
        peer = [["10 nodes", *columns], ["Crash", "**no**", "", "5 %", "6 MB"]]
        results = Results({"limits": Outcome(setup, [ours]), "peer-limits": Outcome(setup, [peer])})

        text = pages.contents(results, "limits")
        self.assertRegex(text, "kuorum, 90 nodes .* kube-apiserver, 10 nodes")
        self.assertIn("| 2 MB | not run |", text)
        self.assertIn("| 4 MB | healthy: **no**<br>CPU: 5 %<br>memory: 6 MB |", text)

    def test_the_floor_is_shown_only_beside_its_benchmark(self) -> None:
        results = Results.load(ROOT)
        manual, beside = pages.contents(results, "lone"), pages.contents(results, "lone.floor")
        for title in "kuorum to floor", "context switches":
            self.assertNotIn(title, manual)
            self.assertIn(title, beside)

        results.steps["lone"] = Outcome(results.steps["lone"].setup, failure="a crash")
        for name in "lone", "lone.floor":
            self.assertIn("**This step failed:** a crash.", pages.contents(results, name))

    def test_the_readme_counts_failed_conformance_tests(self) -> None:
        outcome = Results.load(ROOT).steps["conformance"]
        for failed, failure, verdict in (
            ("0", None, "passes all 10"),
            ("2", "status 1", "passes 10 of the 12"),
            ("0", "a timeout", "**has not completed** the"),
        ):
            outcome.blocks = [[["tests", "passed", "failed"], ["v1", "10", failed]]]
            outcome.failure = failure
            self.assertEqual(pages.conformance_verdict(outcome), verdict)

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

    def mock_starts(self, *outputs: str) -> None:
        """Each run prints the next output, and fails if there is none."""
        for number, output in enumerate(outputs, start=1):
            (self.root / f"output-{number}").write_text(output)
        (self.root / "benches/start").write_text("#!/bin/sh\necho >>runs\ncat output-$(wc -l <runs)\n")

    def test_a_headline_is_the_median_of_three_runs(self) -> None:
        slow = START.replace("500 ms", "1 s").replace("4.0", "2.0")
        middle = START.replace("500 ms", "625 ms").replace("4.0", "3.2")
        self.mock_starts(slow, START, middle)
        self.figures("start")

        self.assertIn("-->600 ms<!--", self.read("README.md"))
        self.assertIn(middle, self.read("docs/performance.md"))
        self.assertIn("| median: kuorum | 500 ms | 625 ms | 1 s |", self.read("docs/performance.md"))

    def test_one_failed_run_fails_the_step(self) -> None:
        self.mock_starts(START, START)
        self.assertIn("`start` exited with status 1", self.figures("start", status=1))
        self.assertIn("the benchmark failed", self.read("README.md"))

    def test_a_result_without_samples_counts_as_one_run(self) -> None:
        self.figures("start")
        data = json.loads(self.read(FILE))
        del data["steps"]["start"]["samples"]
        (self.root / FILE).write_text(json.dumps(data))
        self.figures("--render")

        self.assertIn("-->500 ms<!--", self.read("README.md"))
        self.assertIn("etcd 1.2.3; one run on", self.read("docs/performance.md"))

    def test_an_unpublished_step_only_prints(self) -> None:
        saved = self.read(FILE)
        self.mock("benches/measure", "a table")
        self.assertIn("a table", self.figures("traffic"))
        self.assertEqual(self.read(FILE), saved)

    def test_one_step_is_repeated_alone_and_has_its_own_setup(self):
        before = Results.load(self.root).steps
        self.figures("start", "--runs=1")
        after = Results.load(self.root).steps
        self.assertEqual([name for name in after if after[name] != before[name]], ["start"])
        caption = "<sub>`make it` at abc beside kube-apiserver 1.2.3 with etcd 1.2.3; "
        self.assertIn(f"{START}\n\n{caption}", self.read("docs/performance.md"))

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

    def test_torture_must_reach_its_operations(self):
        report = dict.fromkeys(["events", "undecided", "cut_off", "violations"], 0)
        report |= {"seed": 1, "seconds": 9, "operations": 200, "faults": {"kill": 1}, "failures": {"reset": 2}}
        self.mock("kuorum-previous", "kuorum 0.3.0")
        self.mock("torture", json.dumps(report), redirection='>"${1#--json=}"')
        self.assertIn("ended before", self.figures("torture", "--operations=1201", status=1))
        self.figures("torture", "--operations=1200")
        self.assertRegex(self.read("docs/reliability.md"), r"\| all [ |]+ 1,200 .*\n\n.*kill \(6\).*\n\n.*reset \(12\)")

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
