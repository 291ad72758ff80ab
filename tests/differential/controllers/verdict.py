"""Tells the reference's races from kuorum's faults, given the outcomes of one step in several plays of a case."""

from dataclasses import dataclass
from enum import Enum

from .player import Outcome
from .state import ABSENT, EXISTENCE, LIVE, TERMINATING, Difference

STAGES_OF_DELETION = [LIVE, TERMINATING, ABSENT]


class Verdict(Enum):
    DELETES_MORE = "kuorum deletes what the reference always keeps"
    DIFFERS = "other differences"
    FAILED = "could not be run"
    UNCONFIRMED = "unconfirmed"
    RACE = "the reference races"
    LISTED = "listed"
    AGREES = "agree"


@dataclass
class Evidence:
    found: list[Difference]  # In the first play.
    outcomes: list[Outcome]  # Of all plays, including the first.

    def unexplained(self) -> list[Difference]:
        """Returns the differences in which the reference never has kuorum's value."""
        return [each for each in self.found if each.candidate not in self._reference_values(each)]

    def occurrences(self) -> int:
        """Returns the number of plays in which kuorum has an unexplained value."""
        unexplained = self.unexplained()
        states = (outcome.candidate for outcome in self.outcomes)
        return sum(any(each.value_in(state) == each.candidate for each in unexplained) for state in states)

    def verdict(self, *, confirm: bool) -> Verdict:
        unexplained = self.unexplained()
        if not unexplained:
            return Verdict.RACE
        if confirm and 2 * self.occurrences() <= len(self.outcomes):
            return Verdict.UNCONFIRMED
        return Verdict.DELETES_MORE if any(map(self._deletes_more, unexplained)) else Verdict.DIFFERS

    def _deletes_more(self, difference: Difference) -> bool:
        if difference.field != EXISTENCE:
            return False
        furthest = max(map(STAGES_OF_DELETION.index, self._reference_values(difference)))
        return STAGES_OF_DELETION.index(difference.candidate) > furthest

    def _reference_values(self, difference: Difference) -> set[str]:
        return {difference.value_in(outcome.reference) for outcome in self.outcomes}
