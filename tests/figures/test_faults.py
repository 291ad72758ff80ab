"""The parts of benches/faults that need no servers: scenarios, the router's decisions, the metrics and the verdict."""

import math
import sys
import unittest
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "benches"))
from testbed import RequestFailed, Response
from zones import report
from zones.metrics import Metrics, Observations, Write, have_recovered, summarize
from zones.network import Links, State
from zones.scenario import KINDS, Cut, Dependencies, Freeze, Invalid, LoseZone, Scenario, from_seed, load, parse
from zones.workload import Informer


class Scenarios(unittest.TestCase):
    def test_the_file_has_each_kind_of_fault(self):
        scenarios = load(ROOT / "benches/faults.toml")
        self.assertEqual({type(fault) for each in scenarios.values() for fault in each.faults}, set(KINDS.values()))

    def test_a_scenario_lasts_until_its_last_fault_ends(self):
        scenario = parse('[a]\nleader = 2\nfaults = [{ kind = "freeze", host = "member-2", at = 3 }]')["a"]
        self.assertEqual(scenario, Scenario(leader=2, faults=[Freeze(host="member-2", at=3)]))
        self.assertEqual(scenario.end, 18)

    def test_mistakes_are_named(self):
        freeze = '{ kind = "freeze", host = "member-1" }'
        for text, message in (
            ("round_trip = 2", "`round_trip` is none of"),
            ("leader = true", "`leader` must be of type int"),
            ("leader = 4", "must be among"),
            ("faults = [3]", "needs a `kind`"),
            ('faults = [{ kind = "freeze" }]', "host"),
            ('faults = [{ kind = "cut", hosts = ["member-9"], others = ["member-1"] }]', "each side"),
            (f"faults = [{freeze}, {freeze}]", "overlaps"),
        ):
            self.assertRaisesRegex(Invalid, f"^a: .*{message}", parse, f"[a]\n{text}")

    def test_seeds_are_repeatable_valid_and_different(self):
        scenarios = [from_seed(seed) for seed in range(1, 21)]
        self.assertEqual(scenarios[0], from_seed(1))
        self.assertEqual(len(set(map(repr, scenarios))), len(scenarios))
        kinds = {type(fault) for each in scenarios for fault in each.faults}
        self.assertEqual(kinds, set(KINDS.values()) - {Dependencies})
        for scenario in scenarios:
            scenario.check()


class Router(unittest.TestCase):
    def links(self, **settings):
        return Links(Scenario(round_trip_ms=2000, **settings), State(True, True, 100, 0))

    def test_only_packets_between_zones_are_delayed_and_only_those_of_servers_are_counted(self):
        links = self.links()
        paths = ("front-end-1", "member-1"), ("member-1", "member-2"), ("clients", "front-end-2")
        self.assertEqual([links.arrival(*path, 500, 7) for path in paths], [7, 8, 8])
        self.assertEqual(links.state.bytes_between_zones, 500)

    def test_a_flapping_one_way_cut(self):
        cut = Cut(hosts=["member-1"], others=["member-2"], one_way=True, at=1, seconds=6, flap_seconds=2)
        links = self.links(faults=[cut])
        dropped = [now for now in range(99, 111) if not links.arrival("member-1", "member-2", 1, now)]
        self.assertEqual(dropped, [101, 102, 105, 106])
        self.assertEqual(links.arrival("member-2", "member-1", 1, 101), 102)

    def test_a_lost_zone_loses_only_its_servers(self):
        links = self.links(faults=[LoseZone(zone=1)])
        arrivals = [links.arrival("clients", f"front-end-{zone}", 1, 101) for zone in (1, 2)]
        self.assertEqual(arrivals, [None, 102])

    def test_a_slow_link_queues_and_then_drops(self):
        links = self.links(megabits=0.064)
        self.assertEqual([links.arrival("member-1", "member-2", 1000, 0) for _ in range(3)], [1.125, 1.25, None])

    def test_loss(self):
        links = self.links(loss_percent=10)
        lost = sum(not links.arrival("member-1", "member-2", 1, 0) for _ in range(10_000))
        self.assertAlmostEqual(lost, 1000, delta=100)


def group(moments, **more):
    """Writes at these seconds, each with its second as the revision. The informer is current."""
    writes = [Write(moment - 0.25, moment, moment) for moment in moments]
    return Observations(**{"writes": writes, "progress": [(0, 99)], "watches": [(0, math.inf)]} | more)


class Figures(unittest.TestCase):
    def test_an_undisturbed_run(self):
        metrics = summarize([group(range(21)), group(range(21))], (1, 20), 80_000, 0)
        self.assertEqual(metrics, Metrics(0, 0, 0, 0, 0, 0, 250, 250, 2, 0))

    def test_pauses_count_within_the_window_and_until_its_end(self):
        metrics = summarize([group([0, 6, 7, 12]), group(range(21))], (2, 20), 0, 0)
        self.assertEqual((metrics.seconds_without_writes, metrics.p99_ms), (4 + 4 + 7, 8000))

    def test_a_watch_is_stale_only_while_it_is_open_and_others_write(self):
        cut_off = group(range(5), progress=[(0, 4), (16, 99)], watches=[(0, 10), (15, math.inf)])
        metrics = summarize([cut_off, group(range(21))], (0, 20), 0, 0)
        self.assertEqual((metrics.stale_seconds, metrics.behind_seconds), (4 + 1, 10))
        self.assertEqual(summarize([cut_off, group(range(5))], (0, 20), 0, 0).stale_seconds, 0)

    def test_a_slow_failure_counts_like_fast_ones(self):
        fast, slow = [(1 + step / 5, 1 + step / 5) for step in range(25)], [(1, 6)]
        for failures in fast, slow:
            self.assertEqual(summarize([group([0], failures=failures)], (0, 9), 0, 0).failed_requests, 25)

    def test_recovery_needs_each_writer_and_each_informer(self):
        self.assertTrue(have_recovered([group([9]), group([9])], 8))
        self.assertFalse(have_recovered([group([9]), group([7])], 8))
        self.assertFalse(have_recovered([group([9]), group([10], progress=[(0, 9)])], 8))


class Reflector(unittest.TestCase):
    def resumes_after(self, *events, status=None):
        class Client:
            def watch(self, request, _):
                if status:
                    raise RequestFailed(request, Response(status, b"refused"))
                return nullcontext(iter(events))

        informer = Informer(Client(), Observations())
        informer.must_list = False
        with mock.patch.object(informer.stopped, "wait"):
            informer.step()
        self.assertEqual(informer.seen.relists, informer.must_list)
        return not informer.must_list

    def test_which_ends_of_a_watch_cause_a_list(self):
        event = {"type": "MODIFIED", "object": {"metadata": {"resourceVersion": "5"}}}
        self.assertTrue(self.resumes_after(event))
        self.assertTrue(self.resumes_after(status=429))
        self.assertFalse(self.resumes_after())
        self.assertFalse(self.resumes_after(status=503))
        self.assertFalse(self.resumes_after(event, {"type": "ERROR", "object": {"code": 410}}))


class Verdict(unittest.TestCase):
    PEER = Metrics(10, 100, 40, 40, 0, 0, 60, 900, 20, 0)
    FAULTY = Scenario(faults=[LoseZone(zone=1)])

    def row(self, scenario=FAULTY, **ours):
        return report.Row("a", scenario, replace(self.PEER, **ours), self.PEER)

    def test_noise_is_allowed_and_no_more(self):
        self.assertEqual(self.row(stale_seconds=45.9, failed_requests=135, p50_ms=107).objections(), [])
        row = self.row(stale_seconds=46.1, behind_seconds=50, relists=1)
        self.assertEqual(row.objections(), ["stale", "behind (50 / 40)", "relists"])
        self.assertIn("**46.1 / 40**", row.cells())

    def test_without_a_fault_the_median_has_a_bound(self):
        self.assertEqual(self.row(Scenario(), p50_ms=25).objections(), [])
        self.assertEqual(self.row(Scenario(), p50_ms=26, overhead_ms=1).objections(), [])
        objections = self.row(Scenario(), p50_ms=27, overhead_ms=1).objections()
        self.assertEqual(objections, ["p50 of 26 without overhead, above its bound of 25"])
        self.assertEqual(self.row(Scenario(leader=2), p50_ms=45).objections(), [])

    def test_a_seed_has_a_row_only_if_it_is_worse(self):
        text = "\n".join(report.lines([], [self.row(), self.row(relists=2)]))
        self.assertEqual(text.count("| a |"), 1)
        self.assertIn("1 of 2 seeded combinations, whose sums are: no writes 20 / 20,", text)


if __name__ == "__main__":
    unittest.main()
