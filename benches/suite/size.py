"""Runs `benches/size` at two sizes, whose columns share a table."""

from collections.abc import Iterator

from suite.results import Block, Table
from suite.runner import Runner


def measure(runner: Runner, pods: int, *flags: str) -> Iterator[Block]:
    return runner.benchmark("size", f"--pods={pods}", f"--snapshots={runner.options.snapshots}", *flags)


def side_by_side(left: Table, right: Table) -> Table:
    """Joins the rows that have the same title. A figure can be missing on either side."""
    sides = [({title: cells for title, *cells in table}, [""] * (len(table[0]) - 1)) for table in (left, right)]
    titles = dict.fromkeys(row[0] for row in (*left, *right))
    return [[title, *(cell for rows, blank in sides for cell in rows.get(title, blank))] for title in titles]
