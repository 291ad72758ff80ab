"""Judges kuorum's figures by the peer's, and prints both in Markdown."""

from collections.abc import Iterator
from dataclasses import dataclass

from zones.metrics import Metrics
from zones.scenario import Scenario

TITLES = {
    "seconds_without_writes": "no writes",
    "failed_requests": "failed",
    "stale_seconds": "stale",
    "behind_seconds": "behind",
    "relists": "relists",
    "lost_leaderships": "lost",
    "p50_ms": "p50",
    "p99_ms": "p99",
    "kilobytes_per_write": "kB per write",
    "exited_servers": "exited servers",
}
# The others appear only in the verdict, if they are worse.
COLUMNS = [metric for metric in TITLES if metric not in ("behind_seconds", "exited_servers")]
NOISE_SHARE = 0.1
NOISE = (
    "kuorum is *worse* if it exceeds the peer's figure by more than 10% plus an allowance. With a fault, loss or "
    "limited bandwidth, that is 2 s for durations and p99, 25 failed requests, and two round trips and 2 ms for p50. "
    "Otherwise it is 2 ms for p50, and 50 ms for p99. Other figures have none."
)


def allowances(scenario: Scenario) -> dict[str, float]:
    """Election timeouts are random, one request may hang by chance, and the next leader may be in any zone."""
    if scenario.is_healthy:
        return {"p50_ms": 2, "p99_ms": 50}
    durations = dict.fromkeys(["seconds_without_writes", "stale_seconds", "behind_seconds"], 2.0)
    return durations | {"failed_requests": 25, "p50_ms": 2 * scenario.round_trip_ms + 2, "p99_ms": 2000}


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 99.95 else f"{value:.1f}".removesuffix(".0")


@dataclass
class Row:
    name: str
    scenario: Scenario
    ours: Metrics
    theirs: Metrics

    def worse(self) -> list[str]:
        allowed = allowances(self.scenario)
        limits = {
            metric: getattr(self.theirs, metric) * (1 + NOISE_SHARE) + allowed.get(metric, 0) for metric in TITLES
        }
        return [metric for metric, limit in limits.items() if getattr(self.ours, metric) > limit]

    def both(self, metric: str) -> str:
        return f"{number(getattr(self.ours, metric))} / {number(getattr(self.theirs, metric))}"

    def net_p50_ms(self) -> float:
        return self.ours.p50_ms - self.ours.overhead_ms

    def objections(self) -> list[str]:
        found = [TITLES[metric] + ("" if metric in COLUMNS else f" ({self.both(metric)})") for metric in self.worse()]
        if (bound := self.scenario.write_bound_ms()) and self.net_p50_ms() > bound:
            found.append(f"p50 of {number(self.net_p50_ms())} without overhead, above its bound of {number(bound)}")
        return found

    def cells(self) -> list[str]:
        figures = (f"**{self.both(metric)}**" if metric in self.worse() else self.both(metric) for metric in COLUMNS)
        return [self.name, *figures, ", ".join(self.objections())]


def lines(named: list[Row], seeded: list[Row]) -> Iterator[str]:
    """A seed of `seeded` has its own row only if it is worse."""
    header = ["scenario", *(TITLES[metric] for metric in COLUMNS), "worse in"]
    yield f"| {' | '.join(header)} |"
    yield "|---" * len(header) + "|"
    for row in named + [row for row in seeded if row.objections()]:
        yield f"| {' | '.join(row.cells())} |"
    yield ""
    yield f"kuorum is worse in {sum(bool(row.objections()) for row in named)} of {len(named)} scenarios."
    if seeded:
        totals = ", ".join(f"{TITLES[metric]} {total(seeded, metric)}" for metric in COLUMNS[:5])
        worse = sum(bool(row.objections()) for row in seeded)
        yield f"It is worse in {worse} of {len(seeded)} seeded combinations, whose sums are: {totals}."
    if bounded := [f"{row.name} {number(row.net_p50_ms())}" for row in named if row.scenario.write_bound_ms()]:
        yield f"Without the overhead, which is the median of `GET /version`, kuorum's p50 is: {', '.join(bounded)}."
    yield NOISE


def total(rows: list[Row], metric: str) -> str:
    ours, theirs = (sum(getattr(getattr(row, side), metric) for row in rows) for side in ("ours", "theirs"))
    return f"{number(ours)} / {number(theirs)}"
