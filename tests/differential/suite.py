"""What the runner needs from a generator of requests."""

import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator
from random import Random

from .pair import Exchange, Pair


class Suite(ABC):
    """Suites run one after another on the same servers, so each keeps to namespaces and names of its own."""

    # A suite without random choices needs only one case.
    cases_max = sys.maxsize

    def __init__(self, pair: Pair) -> None:
        """A subclass creates here what all of its cases share."""
        self.pair = pair

    @abstractmethod
    def case(self, rng: Random) -> Iterator[Exchange]:
        """Runs one case, and removes what it created. The requests depend on `rng`, and not on earlier cases."""

    def shrink(self, example: list[Exchange], attempts: int) -> list[Exchange]:
        """Returns a smaller case whose last exchange differs in the same way, if the suite can find one."""
        return example

    def close(self) -> None:
        """Removes whatever would affect the next suite."""
