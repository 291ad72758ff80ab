"""Decides whether a curve still rises in the second half of a run, and whether a restart has become slower."""

from itertools import combinations
from statistics import median, quantiles
from typing import NamedTuple

from aging.records import Curve, Figures

SAMPLES_MIN = 12
# Three standard deviations, in units of the median absolute deviation.
NOISE_DEVIATIONS = 3 * 1.4826
IDLE_GROWTH_MAX = 1.4
# A start includes an election with a random timeout, and replays a log whose length depends on the moment.
RESTART_FACTOR = 1.25
RESTART_ALLOWANCE_SECONDS = 1.5


class Trend(NamedTuple):
    """All figures are for the second half, in the unit of the curve."""

    level: float
    rise: float
    noise: float

    def rises(self) -> bool:
        return self.rise > self.noise


def trend(curve: Curve, points: list[tuple[float, float]]) -> Trend:
    """Fits a Theil-Sen line, which a few outliers do not move."""
    middle = len(points) // 2
    early = points[:middle]
    late = points[middle:]

    slope = median((y2 - y1) / (x2 - x1) for (x1, y1), (x2, y2) in combinations(late, 2))
    rise = slope * (late[-1][0] - late[0][0])
    if curve.is_sawtooth:
        rise = min(rise, max(y for _, y in late) - max(y for _, y in early))

    intercept = median(y - slope * x for x, y in late)
    deviation = median(abs(y - slope * x - intercept) for x, y in late)
    level = median(y for _, y in late)
    return Trend(level, rise, noise=max(NOISE_DEVIATIONS * deviation, curve.tolerance * level))


def relative_idle_cost(sample: Figures) -> float:
    """A busy machine slows all processes alike, so the ratio is steadier than either figure."""
    return sample["member_idle_percent"] / sample["front_end_idle_percent"]


def idle_growth(baseline: Figures, samples: list[Figures]) -> float:
    """Finds a cost that each compaction resets, such as that of skipping tombstones. Its curve has no trend."""
    late = samples[len(samples) // 2 :]
    *_, upper_quartile = quantiles(map(relative_idle_cost, late), method="inclusive")
    return upper_quartile / relative_idle_cost(baseline)


def is_restart_slower(early_seconds: float, final_seconds: float) -> bool:
    return final_seconds > RESTART_FACTOR * early_seconds + RESTART_ALLOWANCE_SECONDS
