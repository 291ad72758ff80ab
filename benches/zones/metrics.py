"""Turns what the clients saw into figures. Times are those of `time.monotonic`."""

import math
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

# The interval of each writer and reader.
REQUEST_SECONDS = 0.2
# The first second of a pause between writes, or of an event's delay, is no outage.
GRACE_SECONDS = 1

Interval = tuple[float, float]


class Write(NamedTuple):
    first_attempt: float
    acknowledged: float
    revision: int


@dataclass
class Observations:
    """Those of the clients that started on one front-end."""

    writes: list[Write] = field(default_factory=list)
    failures: list[Interval] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)
    # When the informer reached each revision.
    progress: list[tuple[float, int]] = field(default_factory=list)
    watches: list[Interval] = field(default_factory=list)
    relists: int = 0
    lost_leaderships: int = 0
    # The durations of requests that do not reach the store.
    overheads: list[float] = field(default_factory=list)

    def fail(self, began: float, error: Exception) -> None:
        self.failures.append((began, time.monotonic()))
        self.errors[str(error)] += 1

    def reached(self, revision: int) -> float:
        return next((moment for moment, reached in self.progress if reached >= revision), math.inf)


@dataclass
class Metrics:
    seconds_without_writes: float
    failed_requests: int
    stale_seconds: float
    behind_seconds: float
    relists: int
    lost_leaderships: int
    p50_ms: float
    p99_ms: float
    kilobytes_per_write: float
    exited_servers: int
    # What the client, haproxy, the router and TLS add to every request; 0 if it was not measured.
    overhead_ms: float = 0


def covered(intervals: Iterable[Interval], window: Interval) -> float:
    """Returns for how long at least one of the intervals lasts within the window."""
    total, (reached, last) = 0.0, window
    for begin, end in sorted(intervals):
        begin, end = max(begin, reached), min(end, last)
        if end > begin:
            total, reached = total + end - begin, end
    return total


def pauses(writes: list[Write]) -> Iterator[Interval]:
    moments = [-math.inf, *(write.acknowledged for write in writes), math.inf]
    return ((earlier + GRACE_SECONDS, later) for earlier, later in pairwise(moments))


def lags(seen: Observations, writes: list[Write]) -> list[Interval]:
    """Returns the intervals in which the informer lacked an acknowledged write."""
    return [(write.acknowledged + GRACE_SECONDS, seen.reached(write.revision)) for write in writes]


def stale_seconds(seen: Observations, writes: list[Write], window: Interval) -> float:
    behind = lags(seen, writes)
    return sum(covered(behind, (max(opened, window[0]), min(ended, window[1]))) for opened, ended in seen.watches)


def failed_requests(seen: Observations, window: Interval) -> int:
    """Includes the requests that fell due meanwhile, so that a server gains nothing by failing slowly."""
    return sum(max(1, round((end - began) / REQUEST_SECONDS)) for began, end in seen.failures if end >= window[0])


def latencies_ms(writes: list[Write], window: Interval) -> list[float]:
    """A write that is still unacknowledged at the end counts with the time that it has taken so far."""
    seconds = [write.acknowledged - write.first_attempt for write in writes if write.acknowledged >= window[0]]
    waiting = window[1] - max([window[0], *(write.acknowledged for write in writes)])
    if waiting > GRACE_SECONDS or not seconds:
        seconds.append(waiting)
    return sorted(1000 * duration for duration in seconds)


def percentile(ordered: list[float], percent: int) -> float:
    return ordered[math.ceil(len(ordered) * percent / 100) - 1]


def have_recovered(groups: list[Observations], since: float) -> bool:
    """Returns whether each writer has written after that moment, and each informer has seen those writes."""
    first = [next((write for write in seen.writes if write.acknowledged > since), None) for seen in groups]
    return all(write and seen.reached(write.revision) < math.inf for write in first for seen in groups)


def summarize(groups: list[Observations], window: Interval, bytes_between_zones: int, exited_servers: int) -> Metrics:
    """Durations are those of the worse group, counts are sums, and latencies are those of the first group."""
    writes = [write for seen in groups for write in seen.writes]
    acknowledged = sum(window[0] <= write.acknowledged <= window[1] for write in writes)
    latencies = latencies_ms(groups[0].writes, window)
    return Metrics(
        seconds_without_writes=max(covered(pauses(seen.writes), window) for seen in groups),
        failed_requests=sum(failed_requests(seen, window) for seen in groups),
        stale_seconds=max(stale_seconds(seen, writes, window) for seen in groups),
        behind_seconds=max(covered(lags(seen, writes), window) for seen in groups),
        relists=sum(seen.relists for seen in groups),
        lost_leaderships=sum(seen.lost_leaderships for seen in groups),
        p50_ms=percentile(latencies, 50),
        p99_ms=percentile(latencies, 99),
        kilobytes_per_write=bytes_between_zones / 1000 / max(1, acknowledged),
        exited_servers=exited_servers,
        overhead_ms=1000 * percentile(sorted(groups[0].overheads) or [0], 50),
    )
