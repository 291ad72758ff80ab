"""benches/soak tells growth from noise, also in a run that was cut off."""

import random
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from aging import records
from aging.report import CONTROL
from aging.trend import IDLE_GROWTH_MAX, idle_growth, trend


def rises(shape, *, is_sawtooth=False):
    curve = records.Curve("key", "title", 0.03, is_sawtooth)
    return trend(curve, [(200 * minute, shape(minute)) for minute in range(60)]).rises()


def idle(front_end, member):
    return {"front_end_idle_percent": front_end, "member_idle_percent": member}


class IdleCost(unittest.TestCase):
    def test_growth_that_compactions_reset_is_found(self):
        samples = [idle(1, 1 + minute % 8 / 8) for minute in range(60)]
        self.assertGreater(idle_growth(idle(1, 1), samples), IDLE_GROWTH_MAX)

    def test_a_slower_machine_is_no_growth(self):
        self.assertEqual(idle_growth(idle(1, 2), [idle(2, 4)] * 60), 1)


class Trends(unittest.TestCase):
    def test_a_leak_rises_through_noise(self):
        chance = random.Random(1)
        for _ in range(100):
            self.assertTrue(rises(lambda minute: chance.gauss(100 + minute, 3)))

    def test_noise_does_not_rise(self):
        chance = random.Random(1)
        for _ in range(100):
            self.assertFalse(rises(lambda _: chance.gauss(100, 20)))

    def test_warming_up_does_not_rise(self):
        self.assertFalse(rises(lambda minute: min(minute, 25)))

    def test_a_last_outlier_neither_makes_nor_hides_a_rise(self):
        self.assertFalse(rises(lambda minute: 900 if minute == 59 else 100))
        self.assertTrue(rises(lambda minute: 0 if minute == 59 else 100 + minute))

    def test_a_smooth_rise_within_the_tolerance_is_noise(self):
        self.assertFalse(rises(lambda minute: 100 + minute / 100))

    def test_a_sawtooth_rises_only_with_its_peaks(self):
        self.assertFalse(rises(lambda minute: 100 + minute % 30, is_sawtooth=True))
        self.assertTrue(rises(lambda minute: 100 + minute % 30 + minute, is_sawtooth=True))


class Reports(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def save(self, system, *, samples=20, growth=0):
        file = self.directory / system
        records.append(file, system=system, baseline=idle(1, 1))
        for minute in range(1, samples + 1):
            figures = {curve.key: 100 + growth * minute for curve in [*records.CURVES, CONTROL]}
            records.append(file, sample={"pods": 200 * minute, "seconds": 60 * minute, **figures})
        return file

    def report(self, *arguments, status):
        command = [sys.executable, "-B", ROOT / "benches/soak", "report", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout

    def test_only_kuorum_must_be_flat(self):
        self.assertIn("**rises**", self.report(self.save("peer", growth=5), status=0))
        self.assertIn("**rises**", self.report(self.save("kuorum", growth=5), status=1))

    def test_too_few_samples_fail(self):
        self.assertIn("there are 3", self.report(self.save("kuorum", samples=3), status=1))

    def test_a_slower_restart_fails(self):
        file = self.save("kuorum")
        records.append(file, restarts=[{"seconds": 2, "cpu_seconds": 1}, {"seconds": 2, "cpu_seconds": 8}])
        self.assertIn("**slower**", self.report(file, status=1))

    def test_a_run_that_was_cut_off_is_judged_and_plotted(self):
        file = self.save("kuorum")
        file.write_text(file.read_text()[:-30])
        svg = self.directory / "soak.svg"

        self.assertIn("3,800 Pods", self.report(file, self.save("peer"), "--svg", svg, status=0))
        self.assertEqual(len(ElementTree.parse(svg).findall("{*}polyline")), 2 * len(records.CURVES))

    def test_a_shorter_run_is_not_stretched(self):
        svg = self.directory / "soak.svg"
        self.report(self.save("kuorum", samples=40), self.save("peer", samples=20), "--svg", svg, status=0)

        def first_step(line):
            first, second, *_ = (float(point.split(",")[0]) for point in line.get("points").split())
            return second - first

        ours, peers, *_ = ElementTree.parse(svg).findall("{*}polyline")
        self.assertAlmostEqual(first_step(ours), first_step(peers), delta=0.2)


if __name__ == "__main__":
    unittest.main()
