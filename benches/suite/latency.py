"""Replaces the ratio of latencies at a rate that a server cannot sustain.

The requests then wait in a queue that grows for as long as the run lasts, so their latency says little about a server.
"""

from suite.headlines import magnitude
from suite.results import Table

# A server counts as saturated if its median is this many times its own at the lowest rate of the same request.
SATURATED_SLOWDOWN = 10


def median_seconds(cell: str) -> float:
    median, _p99 = cell.split("; ")
    return magnitude(median)


def mark_saturated(table: Table) -> Table:
    """Takes rows such as `GET Lease, 50 /s`, in which the rates of each request rise."""
    header, *rows = table
    at_lowest_rate: dict[str, list[float]] = {}
    marked = [header]
    for title, *latencies, ratio in rows:
        request, _, _rate = title.rpartition(", ")
        medians = [median_seconds(cell) for cell in latencies]
        unloaded = at_lowest_rate.setdefault(request, medians)
        is_saturated = any(now >= SATURATED_SLOWDOWN * before for now, before in zip(medians, unloaded, strict=True))
        marked.append([title, *latencies, "saturated" if is_saturated else ratio])
    return marked
