"""The data file: the tables and sentences of each step, and what it was measured with."""

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FILE = "benches/results.json"

# The first row is the header. Cells have their units.
Table = list[list[str]]
Block = Table | str


class Failure(Exception):
    """Has a message for the user. That of a step also appears in the manual."""


@dataclass
class Setup:
    commit: str
    # How the measured program was built, in Markdown.
    binary: str
    peer: str | None
    machine: str
    date: str
    # The first 16 digits, for each server.
    sha256: dict[str, str]

    def beside(self) -> str:
        return f" beside {self.peer}" if self.peer else ""


@dataclass
class Outcome:
    """A step that fails keeps what it has reported until then."""

    setup: Setup
    blocks: list[Block] = field(default_factory=list)
    failure: str | None = None
    # The value of each headline in each run, if the step ran more than once.
    samples: dict[str, list[str]] = field(default_factory=dict)

    def runs(self) -> int:
        return max(map(len, self.samples.values()), default=1)

    def tables(self) -> list[Table]:
        return [block for block in self.blocks if isinstance(block, list)]

    def cell(self, row: str, column: str) -> str:
        for header, *rows in self.tables():
            for cells in rows:
                if cells[0].strip("*") == row and column in header:
                    return cells[header.index(column)]
        raise Failure(f"the result has no row {row!r} with a column {column!r}")


@dataclass
class Results:
    steps: dict[str, Outcome]

    @staticmethod
    def load(root: Path) -> "Results":
        try:
            steps = json.loads((root / FILE).read_text())["steps"]
            return Results({name: Outcome(Setup(**step.pop("setup")), **step) for name, step in steps.items()})
        except (ValueError, KeyError, TypeError) as error:
            raise Failure(f"{FILE} is damaged: {error}") from error

    def save(self, root: Path) -> None:
        partial = root / f"{FILE}.partial"
        partial.write_text(json.dumps(asdict(self), indent=1, ensure_ascii=False, sort_keys=True) + "\n")
        partial.replace(root / FILE)

    def outcome(self, step: str) -> Outcome:
        if step not in self.steps:
            raise Failure(f"the manual quotes the step {step}, but {FILE} has no result of it")
        return self.steps[step]


@contextmanager
def locked(root: Path) -> Iterator[Results]:
    """Loads the results for a change, since steps that measure no time may run in several processes at once."""
    directory = os.open((root / FILE).parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        yield Results.load(root)
    finally:
        os.close(directory)


def parse(markdown: str) -> Iterator[Block]:
    """Reads the tables and sentences that a benchmark has printed."""
    for is_table, lines in groupby(markdown.splitlines(), lambda line: line.startswith("|")):
        if is_table:
            yield [[cell.strip() for cell in line[1:-1].split("|")] for line in lines if not line.startswith("|---")]
        elif text := "\n".join(lines).strip():
            yield text
