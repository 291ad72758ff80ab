"""benches/load-test touches only the cluster that it is given, and cleans up. kubectl and kuorum-load are mocks."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class ExistingCluster(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.calls = self.directory / "calls"
        (self.directory / "given").touch()
        self.mock("kubectl", "echo https://mock.invalid")
        self.mock("load", "true")

    def mock(self, name: str, command: str) -> None:
        program = self.directory / name
        program.write_text(f'#!/bin/sh\necho "$*" >>calls\n{command}\n')
        program.chmod(0o755)

    def load_test(self, kubeconfig: str, status: int) -> str:
        command = [sys.executable, "-B", ROOT / "benches/load-test", f"--kubeconfig={kubeconfig}", "--chart=chart.svg"]
        mocks = {"PATH": str(self.directory), "KUORUM_LOAD": str(self.directory / "load"), "KUBECONFIG": "other"}
        done = subprocess.run(
            command, cwd=self.directory, env=os.environ | mocks, capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def test_every_call_names_the_kubeconfig(self) -> None:
        self.load_test("given", status=0)
        for call in self.calls.read_text().splitlines():
            self.assertIn("--kubeconfig=given", call)

    def test_the_namespace_is_deleted_after_a_failure(self) -> None:
        self.mock("load", "exit 3")
        self.load_test("given", status=3)
        self.assertRegex(self.calls.read_text(), r"create namespace (\S+)\n.*--namespace=\1 .*\n.*delete namespace \1 ")

    def test_a_kubeconfig_without_a_server_is_refused(self) -> None:
        self.mock("kubectl", "true")
        self.assertIn("names no server", self.load_test("given", status=1))
        self.assertNotIn("namespace", self.calls.read_text())

    def test_an_empty_path_is_refused(self) -> None:
        self.assertIn("is not a file", self.load_test("", status=2))
        self.assertFalse(self.calls.exists())


if __name__ == "__main__":
    unittest.main()
