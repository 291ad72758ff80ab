"""The scenarios of benches/limits on a small cluster. Only counts are asserted, since times depend on the machine."""

import json
import os
import unittest
from pathlib import Path

from support import KUORUM, ROOT, Case, run

NODES = 20
AGENTS = 6


def count(phase, name):
    return sum(counts.get(name, 0) for counts in phase["counts"].values())


def failures(phase):
    return [row["example_failure"] for row in phase["rows"] if row["failed"]]


class Storms(Case):
    def simulate(self, scenarios, *flags):
        results = self.dir / "results.json"
        environment = {"KUORUM_LOAD": str(Path(KUORUM).with_name("kuorum-load")), **os.environ}
        command = [ROOT / "benches/limits", f"--nodes={NODES}", f"--scenarios={scenarios}", f"--json={results}"]
        run(*command, *flags, env=environment)
        return json.loads(results.read_text())["phases"]

    def assert_recovered(self, phase):
        self.assertEqual((phase["nodes_missing"], phase["watches_down"]), (0, 0))

    def test_requests_and_lists_complete_with_and_without_a_bad_daemonset(self):
        steady, daemonset = self.simulate("steady,daemonset", "--seconds=3", f"--agents={AGENTS}", "--agent-seconds=6")
        for phase in (steady, daemonset):
            self.assertEqual(failures(phase), [])
            self.assertEqual(count(phase, "relists"), 0)
            self.assertEqual(phase["counts"]["kubelet"].get("handshakes", 0), 0)
        self.assertGreaterEqual(count(daemonset, "completed_lists"), AGENTS)

    def test_watches_resume_after_a_restart_a_pause_and_a_crash(self):
        restart, crash = self.check_restart_pause_and_crash()
        returns = [f"front-end {number} UP (Layer7 check passed)" for number in (1, 2)]
        self.assertLessEqual(set(returns), set(restart["haproxy"]))
        self.assertTrue(set(returns) & set(crash["haproxy"]), crash["haproxy"])

    def test_watches_also_resume_on_an_only_front_end(self):
        self.check_restart_pause_and_crash("--front-ends=1")

    def check_restart_pause_and_crash(self, *flags):
        restart, late, crash = self.simulate("restart,late,crash", "--pause=2", "--version-age=8", *flags)
        with self.subTest("restart"):
            self.assert_recovered(restart)
            self.assertEqual(failures(restart), [])
            self.assertEqual(count(restart, "relists"), 0)
            self.assertLessEqual(restart["counts"]["kubelet"]["handshakes"], 2 * NODES)
        with self.subTest("late watchers"):
            self.assertEqual(count(late, "gone"), 0)
            self.assertEqual([row["done"] for row in late["rows"] if row["name"].startswith("catch_up")], [1, 1])
        with self.subTest("crash"):
            self.assert_recovered(crash)
            self.assertEqual(count(crash, "gone"), 0)
            # client-go lists again after a watch that has lasted less than a second.
            self.assertLessEqual(count(crash, "relists"), 3)
        return restart, crash


if __name__ == "__main__":
    unittest.main()
