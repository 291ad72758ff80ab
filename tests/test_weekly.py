"""Every test target and benchmark has a regular run, and deploy/scripts/weekly reports each check. make is a mock."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
WEEKLY = ROOT / "deploy/scripts/weekly"
WORKFLOWS = ROOT / ".github/workflows"

# These targets test nothing, or only a part of what another one tests.
OTHER_TARGETS = {"help", "run", "install", "dist", "bench", "kubernetes", "fix", "docs", "oracle-update"}
# `make figures` runs these.
OTHER_SCRIPTS = {"build-tools", "figures"}


def weekly(*arguments: str, environment: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run([WEEKLY, *arguments], env=environment, capture_output=True, text=True, check=False)


class Table(unittest.TestCase):
    def setUp(self) -> None:
        self.table = weekly("--list").stdout

    def test_each_test_target_is_run(self) -> None:
        files = [ROOT / ".ci/run", *WORKFLOWS.iterdir()]
        commands = re.sub(r"#.*", "", self.table + "".join(file.read_text() for file in files))
        called = {target for targets in re.findall(r"\bmake ([a-z0-9 -]+)", commands) for target in targets.split()}
        targets = set(re.findall(r"(?m)^([a-z0-9-]+):.*##", (ROOT / "Makefile").read_text()))
        self.assertEqual(targets - called, OTHER_TARGETS, "add the target to deploy/scripts/weekly")

    def test_each_benchmark_is_run(self) -> None:
        scripts = {file.name for file in (ROOT / "benches").iterdir() if file.is_file() and os.access(file, os.X_OK)}
        called = set(re.findall(r"(?m)^\S+ +\S+ +benches/(\S+)", self.table))
        self.assertEqual(scripts - OTHER_SCRIPTS, called, "add a short run to deploy/scripts/weekly")

    def test_the_workflow_has_a_job_for_each_group(self) -> None:
        [jobs] = re.findall(r"group: \[(.*)\]", (WORKFLOWS / "weekly.yaml").read_text())
        self.assertEqual(set(jobs.split(", ")), {line.split()[0] for line in self.table.splitlines()})


class Runs(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_with_make(self, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        make = self.directory / "make"
        make.write_text(f"#!/bin/sh\n{script}\n")
        make.chmod(0o755)
        environment = os.environ | {"PATH": f"{self.directory}:{os.environ['PATH']}", "SEED": "1"}
        return weekly(f"--logs={self.directory}", "--seed=7", *arguments, environment=environment)

    def test_a_failure_stops_no_later_check(self) -> None:
        done = self.run_with_make('echo "$* ${SEED-alone}"; [ "$1" = torture ]', "simulate", "torture")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stdout, r"simulate +FAILED .*\ntorture +passed")
        self.assertIn("make weekly SEED=7 CHECKS='simulate'", done.stderr)
        self.assertIn("\nsimulate SEEDS=10000 FIRST=7 alone\n", (self.directory / "simulate.log").read_text())

    def test_a_check_that_hangs_is_interrupted(self) -> None:
        done = self.run_with_make("sleep 600", "--timeout=0.01", "simulate", "torture")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stdout, r"simulate +TIMED OUT .*\ntorture +TIMED OUT")

    def test_only_a_few_differences_from_kube_apiserver_are_tolerated(self) -> None:
        for report, status in (
            ("| all | 1000 | 994 | 99.40 | 3 | 3 |", 0),
            ("| all | 1000 | 989 | 98.90 | 3 | 8 |", 1),
            ("| all | 1000 | 994 | 99.40 | 3 | 3 |\n- Could not run the servers", 1),
            ("Traceback", 1),
        ):
            with self.subTest(report):
                self.assertEqual(self.run_with_make(f"echo '{report}'; exit 2", "differential").returncode, status)

    def test_an_unknown_name_runs_nothing(self) -> None:
        done = self.run_with_make("true", "simulate", "tortrue")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
        self.assertIn("no check or group is named tortrue", done.stderr)


if __name__ == "__main__":
    unittest.main()
