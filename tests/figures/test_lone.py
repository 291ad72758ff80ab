"""benches/lone charges a request only with what it has caused, and compares the store with the floor."""

import io
import os
import sys
import threading
import time
import unittest
from contextlib import redirect_stdout
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from quiet.report import report
from quiet.stacked import ENTRANCES, StackedResult
from quiet.turns import ROWS, Cost, Result, Results, Turn, busier_follower_first
from servers import Figures
from suite.results import Table, parse
from usage import Interval, Meter, Usage


def usages(*cpu_seconds: float) -> list[Usage]:
    return [Usage(seconds) for seconds in cpu_seconds]


def turn(*cpu_seconds: float, p50: float = 1) -> Turn:
    return Turn(1, Interval(1, usages(*cpu_seconds)), Figures(rate=1, cpu=0, p50=p50, p99=p50))


def sleep_often() -> None:
    for _ in range(50):
        time.sleep(0.001)


class Costs(unittest.TestCase):
    def test_neither_the_set_up_nor_idle_use_counts(self) -> None:
        idle = Usage(0.5, 10)
        set_up = Usage(3, 7)
        request = Usage(0.25, 4)
        short = Interval(1, [set_up + request + idle])
        long = Interval(5, [set_up + request * 9 + idle * 5])
        self.assertEqual((long - short).per_request(8, [idle]), [request])

    def test_followers_that_swap_their_roles_stay_apart(self) -> None:
        turns = [turn(1, 2, 8, 4), turn(1, 2, 4, 8)]
        self.assertEqual(Cost.of(turns, usages(0, 0, 0, 0), busier_follower_first).processes, usages(1, 2, 8, 4))

    def test_a_rare_cost_counts_but_a_slow_turn_does_not_set_the_latency(self) -> None:
        turns = [turn(1, 0, 0, 0), turn(1, 0, 0, 0), turn(4, 0, 0, 0, p50=9)]
        self.assertEqual(Cost.of(turns, usages(0, 0, 0, 0)), Cost(usages(2, 0, 0, 0), p50=1, p99=1))


class Switches(unittest.TestCase):
    def test_other_threads_count_and_their_exit_subtracts_nothing(self) -> None:
        has_slept = threading.Event()
        may_exit = threading.Event()

        def run() -> None:
            sleep_often()
            has_slept.set()
            may_exit.wait()

        meter = Meter([os.getpid()])
        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        has_slept.wait()
        self.assertGreater(meter.read().usages[0].switches, 25)

        meter = Meter([os.getpid()])
        may_exit.set()
        thread.join()
        self.assertGreaterEqual(meter.read().usages[0].switches, 0)


class Report(unittest.TestCase):
    def tables(self, *factors: float) -> list[Table]:
        servers, stacked = [], []
        for factor in factors:
            processes = [usage * factor for usage in usages(0.001, 0.002, 0.0006, 0.0004)]
            servers.append(Result(f"times {factor}", processes, dict.fromkeys(ROWS, Cost(processes, 1, 2))))
            machines = [processes[0]] * 3 + processes[1:]
            stacked.append(StackedResult(f"times {factor}", dict.fromkeys(ENTRANCES, Cost(machines, 1, 2))))

        with redirect_stdout(io.StringIO()) as output:
            report(Results(servers, dict.fromkeys(ROWS, usages(0.0003, 0.0002))), stacked)
        return [block for block in parse(output.getvalue()) if isinstance(block, list)]

    def test_the_store_is_all_members_and_is_compared_with_the_floor(self) -> None:
        cpu = self.tables(1, 2)[0]
        self.assertIn(["write, 97 /s: store", "3 ms", "6 ms", "2.00 ×", "500 µs", "6.00 ×"], cpu)
        self.assertIn(["idle, of one core: front-end", "0.1 %", "0.2 %", "2.00 ×", "", ""], cpu)

    def test_with_a_front_end_on_each_member_all_of_them_count(self) -> None:
        stacked = self.tables(1, 2)[2]
        self.assertIn(["beside a follower: CPU time of the front-ends", "3 ms", "6 ms", "2.00 ×"], stacked)
        self.assertIn(["beside a follower: CPU time of the store", "3 ms", "6 ms", "2.00 ×"], stacked)

    def test_each_row_fits_its_header_with_any_number_of_servers(self) -> None:
        for factors in [1], [1, 2], [0, 1, 2]:
            for header, *rows in self.tables(*factors):
                self.assertEqual({len(cells) for cells in rows}, {len(header)})


if __name__ == "__main__":
    unittest.main()
