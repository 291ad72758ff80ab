"""Measures a cell on the small and the large cluster in turns, because a shared machine changes its speed."""

import time
from dataclasses import dataclass
from statistics import mean, median
from typing import NamedTuple

from matrix import clock
from matrix.subject import Cell, Sample, Subject

GROWTH_MAX = 2
# One turn is enough for a cell whose two samples differ by less than this.
GROWTH_NOISE = 1.25
# A cell that seems to grow by this much gets many turns before it is judged.
GROWTH_SUSPECT = 1.5
TURNS = 3
SUSPECT_TURNS = 25
SUSPECT_SECONDS_MAX = 3

# Long enough for the servers' timers of 5 and 10 s.
IDLE_SECONDS = 10
# Enough to find what to subtract from the samples.
BRIEF_IDLE_SECONDS = 1
READING_SECONDS = 0.1


class Pair(NamedTuple):
    small: Subject
    large: Subject


@dataclass(frozen=True)
class Comparison:
    small: Sample
    large: Sample

    @property
    def growth(self) -> float:
        return self.large.cpu_seconds / self.small.cpu_seconds

    @property
    def result_growth(self) -> float:
        return max(1, self.large.result_bytes / max(1, self.small.result_bytes))

    def exceeds(self, factor: float) -> bool:
        return self.growth > factor * self.result_growth


def median_of(samples: list[Sample]) -> Sample:
    return Sample(median(each.cpu_seconds for each in samples), median(each.result_bytes for each in samples))


def take_turn(cell: Cell, pair: Pair) -> Comparison:
    """Returns the medians of all turns so far."""
    for subject in pair:
        cell.run(subject)
    return Comparison(median_of(pair.small.samples), median_of(pair.large.samples))


def compare(cell: Cell, pair: Pair, *, may_grow: bool) -> Comparison:
    # The first run may build an index, which later ones only update.
    for subject in pair:
        cell.run(subject)
        subject.samples.clear()

    comparison = take_turn(cell, pair)
    if 1 / GROWTH_NOISE < comparison.growth < GROWTH_NOISE:
        return comparison

    for _ in range(TURNS - 1):
        comparison = take_turn(cell, pair)
    if may_grow or not comparison.exceeds(GROWTH_SUSPECT):
        return comparison

    deadline = time.monotonic() + SUSPECT_SECONDS_MAX
    while len(pair.large.samples) < SUSPECT_TURNS and time.monotonic() < deadline:
        comparison = take_turn(cell, pair)
    return comparison


def compare_idle(pair: Pair, seconds: float) -> Comparison:
    """Returns the cost of an idle second, and tells each subject what to subtract from its samples."""
    readings: list[list[float]] = [[], []]
    for _ in range(round(seconds / READING_SECONDS)):
        began = time.monotonic()
        before = [clock.used_seconds(subject.cluster.pids) for subject in pair]
        time.sleep(READING_SECONDS)
        for subject, earlier, rates in zip(pair, before, readings, strict=True):
            rates.append((clock.used_seconds(subject.cluster.pids) - earlier) / (time.monotonic() - began))

    # The median of a cell's samples has none of the rare work, so none may be subtracted from it.
    for subject, rates in zip(pair, readings, strict=True):
        subject.idle_per_second = median(rates)
    return Comparison(*(Sample(mean(rates), 0) for rates in readings))
