"""benches/growth has a cell or a reason for each operation of the product, and calls only real growth a fault."""

import contextlib
import io
import sys
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from matrix.backend import running_backend
from matrix.comparison import Comparison
from matrix.report import Report
from matrix.runner import all_cells, started, uncovered
from matrix.subject import Sample
from testbed import SetupError


class Verdicts(unittest.TestCase):
    def setUp(self) -> None:
        self.output = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def test_a_cell_that_more_than_doubles_needs_a_larger_result_or_a_reason(self) -> None:
        for name, large, faults in (
            ("objects: get pods", Sample(2, 100), 0),
            ("objects: get pods", Sample(2.1, 100), 1),
            ("objects: get pods", Sample(9, 1000), 0),
            ("objects: get pods", Sample(21, 1000), 1),
            ("objects: ctl hashkv", Sample(9, 100), 0),
        ):
            report = Report(shows_all=False)
            report.add(name, Comparison(Sample(1, 100), large))
            self.assertEqual(report.faults, faults, (name, large))

    def test_a_cell_that_fails_does_not_end_the_run(self) -> None:
        report = Report(shows_all=False)
        for name, error in ("refused", SetupError("403")), ("unexpected", KeyError("status")):
            with report.noting_failure(name):
                raise error
        self.assertEqual(report.failures, {"refused", "unexpected"})
        self.assertIn("**failed:** 403", self.output.getvalue())


class Coverage(unittest.TestCase):
    def test_each_operation_has_a_cell_or_a_reason(self) -> None:
        with running_backend() as backend, started(backend) as subject:
            kinds = subject.kinds

        cells = all_cells(kinds)
        self.assertEqual(list(uncovered(kinds, cells)), [])
        others = [cell for cell in cells if cell.name != "plugin LimitPodHardAntiAffinityTopology"]
        self.assertEqual(list(uncovered(kinds, others)), ["plugin LimitPodHardAntiAffinityTopology"])


if __name__ == "__main__":
    unittest.main()
