"""benches/size charges each step with what its client has seen, and shows all sizes in one table."""

import sys
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from large.probe import Call, Error, Experience
from large.templates import POD_IP, Template
from large.trial import Cell
from suite.size import side_by_side


class Client(unittest.TestCase):
    def test_a_planned_outage_counts_only_from_its_end(self) -> None:
        call = Call(began=1, succeeded=12, errors=[Error(2, "refused"), Error(11, "504")])
        self.assertEqual(Experience.of([call], since=10, now=20), Experience(2, ["504"]))

    def test_a_call_that_still_hangs_is_a_pause(self) -> None:
        calls = [Call(began=11, succeeded=12), Call(began=13)]
        self.assertEqual(Experience.of(calls, since=10, now=20).longest_pause, 7)

    def test_an_error_or_a_long_pause_misses_the_requirements(self) -> None:
        for experience, text in (
            (Experience(1, []), "5 s; 8 s; 1 s; 0"),
            (Experience(1.5, []), "**5 s; 8 s; 1.5 s; 0**"),
            (Experience(0.2, ["503"]), "**5 s; 8 s; 200 ms; 1**"),
        ):
            self.assertEqual(str(Cell.of(5, 8, experience)), text)


class Templates(unittest.TestCase):
    def test_a_copy_has_its_own_values_wherever_the_original_had_them(self) -> None:
        metadata = {"name": "qqnodeqq", "uid": "a-b", "resourceVersion": "7"}
        template = Template.of("pods", {"metadata": metadata, "selector": "a-b", f"k:{POD_IP}": "5%"})

        copy = template.text % {"node": "n1", "uid": "c-d", "podip": "10.0.0.2"}
        self.assertEqual(copy, '{"metadata":{"name":"n1","uid":"c-d"},"selector":"c-d","k:10.0.0.2":"5%"}')


class Table(unittest.TestCase):
    def test_rows_are_joined_by_their_titles(self) -> None:
        large = [["step", "large"], ["restart", "1"], ["memory", "2"]]
        small = [["step", "small", "peer"], ["components", "3", "4"], ["restart", "5", "6"]]
        self.assertEqual(
            side_by_side(large, small),
            [
                ["step", "large", "small", "peer"],
                ["restart", "1", "5", "6"],
                ["memory", "2", "", ""],
                ["components", "", "3", "4"],
            ],
        )


if __name__ == "__main__":
    unittest.main()
