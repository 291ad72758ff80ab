"""Fills a pair of clusters with a background, and measures the cells beside it."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from servers import Cluster

from matrix import clock, fixtures, inventory
from matrix.backend import Backend
from matrix.backgrounds import Background
from matrix.cells import admission, authorizers, commands, controllers, pages, subresources, verbs
from matrix.comparison import BRIEF_IDLE_SECONDS, IDLE_SECONDS, Pair, compare, compare_idle
from matrix.flags import all_features
from matrix.kinds import Kind
from matrix.reasons import GROWING, UNMEASURED, matches, reason_for
from matrix.report import Report
from matrix.subject import Cell, Subject

SIZE_RATIO = 10


@contextmanager
def started(backend: Backend) -> Iterator[Subject]:
    """One member is enough, because each applies the same entries."""
    with Cluster(members=1, controllers="*", profile=partial(all_features, backend)) as cluster:
        subject = Subject(cluster, backend)
        fixtures.install(subject)
        yield subject


def all_cells(kinds: dict[str, Kind]) -> list[Cell]:
    return [
        # The pages come first, because the metric series of all other cells would hide their growth.
        *pages.cells(),
        *verbs.cells(kinds),
        *subresources.cells(kinds),
        *admission.cells(),
        *authorizers.cells(),
        *controllers.cells(),
        *commands.cells(),
    ]


def uncovered(kinds: dict[str, Kind], cells: list[Cell]) -> Iterator[str]:
    """Yields the operations of the product that have neither a cell nor a reason."""
    measured = {cell.name.partition(":")[0] for cell in cells}
    return (name for name in inventory.operations(kinds) if name not in measured and not reason_for(name, UNMEASURED))


def measure(background: Background, size: int, patterns: list[str], backend: Backend, report: Report) -> None:
    def is_selected(name: str) -> bool:
        return matches(name, background.cells) and matches(name, patterns)

    with started(backend) as small, started(backend) as large:
        cells = all_cells(small.kinds)
        for name in uncovered(small.kinds, cells):
            report.add_failure(name, "It needs a cell, or a reason in matrix/reasons.py.")

        cells = [cell for cell in cells if is_selected(cell.name)]
        if not cells and not is_selected("idle"):
            return

        pair = Pair(small, large)
        for subject, own_size in zip(pair, (size // SIZE_RATIO, size), strict=True):
            background.fill(subject, own_size)
            fixtures.complete(subject)
            clock.settle(subject.cluster.pids)

        idle = compare_idle(pair, IDLE_SECONDS if is_selected("idle") else BRIEF_IDLE_SECONDS)
        if is_selected("idle"):
            report.add(f"{background.name}: idle", idle)
        for cell in cells:
            name = f"{background.name}: {cell.name}"
            with report.noting_failure(name):
                report.add(name, compare(cell, pair, may_grow=reason_for(name, GROWING) is not None))
