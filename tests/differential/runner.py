"""Finds the suites, and runs the cases of one."""

import importlib
import pkgutil
import traceback
from contextlib import closing
from dataclasses import dataclass
from random import Random

from ..support.testbed import SetupError
from . import suites
from .compare import group
from .intended import classify
from .pair import Exchange, Pair
from .report import ALL, Report, describe
from .suite import Suite

SUITES = sorted(module.name for module in pkgutil.iter_modules(suites.__path__) if not module.name.startswith("_"))
# Each may have waited for a timeout, so a suite ends after this many.
FAILURES_MAX = 5


@dataclass(frozen=True)
class Run:
    suite: str
    gates: str
    seed: int
    count: int
    cases: list[int]  # If there are none, cases run in order until `count` requests are compared.
    shrink_attempts: int
    confirmations: int

    def on(self, pair: Pair) -> Report:
        try:
            with closing(importlib.import_module(f"{suites.__name__}.{self.suite}").SUITE(pair)) as suite:
                return self._report(suite)
        except SetupError as error:
            return Report(failures=[f"the suite {self.suite}: {error}"])

    def _report(self, suite: Suite) -> Report:
        report = Report()
        smallest: dict[str, tuple[int, int, list[Exchange]]] = {}  # The size, case and exchanges, by group.
        for case in self.cases or range(min(self.count, suite.cases_max)):
            remaining = self.count - report.compared[ALL]
            if not remaining or len(report.failures) == FAILURES_MAX:
                break
            exchanges = self._case(suite, case, report)[:remaining]
            for end, exchange in enumerate(exchanges, start=1):
                name = group(
                    report.count(exchange, [f"suite {self.suite}", f"gates {self.gates}", f"seed {self.seed}"])
                )
                if name and self._recurs(suite, case, name, report):
                    report.groups[name].append(self._arguments(case))
                    size = sum(len(str(each.request)) for each in exchanges[:end])
                    if name not in smallest or size < smallest[name][0]:
                        smallest[name] = size, case, exchanges[:end]
        for name, (_, case, example) in smallest.items():
            report.examples[name] = describe(self._arguments(case), suite.shrink(example, self.shrink_attempts))
        return report

    def _case(self, suite: Suite, case: int, report: Report) -> list[Exchange]:
        try:
            return list(suite.case(Random(f"{self.seed}/{case}")))
        except Exception:  # noqa: BLE001 - One unforeseen response must not discard the results of a long run.
            report.failures.append(f"`{self._arguments(case)}`: {traceback.format_exc(limit=-2)}")
            return []

    def _recurs(self, suite: Suite, case: int, name: str, report: Report) -> bool:
        """kube-apiserver's informers lag and its maps have a random order, so it can differ even from itself."""
        repetitions = (self._case(suite, case, report) for _ in range(self.confirmations))
        return all(any(group(classify(each)[0]) == name for each in exchanges) for exchanges in repetitions)

    def _arguments(self, case: int) -> str:
        return f"--suites {self.suite} --gates {self.gates} --seeds {self.seed} --cases {case}"
