"""Judges the cells, and prints those that grow as Markdown."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from servers import duration, row, table
from testbed import SetupError

from matrix.comparison import GROWTH_MAX, Comparison
from matrix.reasons import GROWING, reason_for

NAMES_SHOWN = 6
FAULT = "**fault**"
LARGER_RESULT = "Its result is that much larger."


class Report:
    def __init__(self, *, shows_all: bool) -> None:
        self.shows_all = shows_all
        self.cells = 0
        self.faults = 0
        self.failures = set[str]()
        # For each reason, the growth of the cells that it explains.
        self.explained = defaultdict[str, dict[str, float]](dict)

    def begin(self, small: int, large: int) -> None:
        table("cell", f"size {small:,}", f"size {large:,}", "growth", "verdict")

    def add(self, name: str, comparison: Comparison) -> None:
        self.cells += 1
        verdict = ""
        if comparison.growth > GROWTH_MAX:
            reason = reason_for(name, GROWING) if comparison.exceeds(GROWTH_MAX) else LARGER_RESULT
            verdict = "see below" if reason else FAULT
            if reason:
                self.explained[reason][name] = comparison.growth
            else:
                self.faults += 1

        if verdict == FAULT or self.shows_all:
            costs = (duration(sample.cpu_seconds) for sample in (comparison.small, comparison.large))
            row(name, *costs, f"{comparison.growth:.1f}", verdict)

    def add_failure(self, name: str, message: str) -> None:
        if name not in self.failures:
            self.failures.add(name)
            row(name, "", "", "", f"**failed:** {' '.join(message.split())}")

    @contextmanager
    def noting_failure(self, name: str) -> Iterator[None]:
        """Lets the run go on, so that it names everything that cannot be measured."""
        try:
            yield
        except SetupError as error:
            self.add_failure(name, str(error))
        except (OSError, LookupError, ValueError, StopIteration) as error:
            # A connection has broken, or a response is not what the cell expects.
            self.add_failure(name, repr(error))

    def end(self, seconds: float) -> None:
        if self.explained:
            table("cells that grow for a reason", "growth", "reason")
        for reason, growths in self.explained.items():
            names = sorted(growths, key=growths.__getitem__, reverse=True)
            more = f", and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
            row("; ".join(names[:NAMES_SHOWN]) + more, f"up to {growths[names[0]]:.1f}", reason)

        explained = sum(map(len, self.explained.values()))
        print(f"\n{self.cells:,} cells in {seconds:.0f} s: {self.faults} faults, {explained} that grow for a reason.")
        if self.failures:
            print(f"{len(self.failures)} could not be measured.")
