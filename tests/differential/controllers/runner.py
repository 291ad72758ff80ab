"""Runs one case up to its first unlisted difference, which it then examines in repetitions."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from ...support.testbed import SetupError
from . import intended
from .cases import Case
from .player import Outcome, Sides, playing
from .report import FAILURES, Result, describe
from .verdict import Evidence, Verdict

REPETITIONS_AT_ONCE = 6


@dataclass(frozen=True)
class Runner:
    sides: Sides
    repetitions: int
    confirm: bool

    def run(self, case: Case) -> Result:
        try:
            return self._compare(case)
        except SetupError as error:
            return Result(case, case.family, Verdict.FAILED, details=str(error))

    def _compare(self, case: Case) -> Result:
        history = case.new_history()
        outcomes = []
        with playing(self.sides, history) as player:
            for step in history.steps:
                outcomes.append(player.play(step))
                if outcomes[-1].unlisted(history.variant):
                    break

        if unlisted := outcomes[-1].unlisted(history.variant):
            evidence = Evidence(unlisted, [outcomes[-1]])
            self._examine(case, len(outcomes), evidence)
            details = describe(history.steps[: len(outcomes)], evidence)
            return Result(case, history.variant, evidence.verdict(confirm=self.confirm), details=details)

        reasons = {intended.reason(history.variant, each) for outcome in outcomes for each in outcome.differences}
        return Result(case, history.variant, Verdict.LISTED if reasons else Verdict.AGREES, reasons)

    def _examine(self, case: Case, steps: int, evidence: Evidence) -> None:
        """Repeats the case until the reference matches, which some of its races do only once in six plays."""
        with ThreadPoolExecutor(REPETITIONS_AT_ONCE) as pool:
            for done in range(0, self.repetitions, REPETITIONS_AT_ONCE):
                batch = range(min(REPETITIONS_AT_ONCE, self.repetitions - done))
                evidence.outcomes += pool.map(lambda _: self._repeat(case, steps), batch)
                if evidence.verdict(confirm=self.confirm) not in FAILURES:
                    return

    def _repeat(self, case: Case, steps: int) -> Outcome:
        history = case.new_history()
        with playing(self.sides, history) as player:
            outcomes = [player.play(step) for step in history.steps[:steps]]
        return outcomes[-1]
