"""The data file: what was measured with, and the tables and sentences of each step."""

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
class Outcome:
    """A step that fails keeps what it has reported until then."""

    blocks: list[Block] = field(default_factory=list)
    failure: str | None = None


@dataclass
class Results:
    setup: dict[str, str] = field(default_factory=dict)
    steps: dict[str, Outcome] = field(default_factory=dict)

    @staticmethod
    def load(root: Path) -> "Results":
        try:
            data = json.loads((root / FILE).read_text())
            return Results(data["setup"], {name: Outcome(**outcome) for name, outcome in data["steps"].items()})
        except FileNotFoundError:
            return Results()
        except (ValueError, KeyError, TypeError) as error:
            raise Failure(f"{FILE} is damaged: {error}") from error

    def save(self, root: Path) -> None:
        partial = root / f"{FILE}.partial"
        partial.write_text(json.dumps(asdict(self), indent=1, ensure_ascii=False, sort_keys=True) + "\n")
        partial.replace(root / FILE)

    def adopt(self, setup: dict[str, str]) -> None:
        """Rejects another machine or binary than that of the earlier steps."""
        for part, value in setup.items():
            if self.setup.setdefault(part, value) != value:
                raise Failure(f"{part} is {value}, but {FILE} is of {self.setup[part]}; delete it to begin a new run")

    def cell(self, step: str, row: str, column: str) -> str | None:
        """Returns a figure of a step that has passed."""
        outcome = self.steps.get(step)
        if not outcome or outcome.failure:
            return None
        for header, *rows in (block for block in outcome.blocks if isinstance(block, list)):
            for cells in rows:
                if cells[0].strip("*") == row and column in header:
                    return cells[header.index(column)]
        raise Failure(f"the step {step} has no row {row!r} with a column {column!r}")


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
