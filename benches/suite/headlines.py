"""The figures that the README and the chart quote. Each is the median of several runs of its step."""

from typing import NamedTuple

from suite.results import Failure, Outcome, Results, Table


class Headline(NamedTuple):
    step: str
    row: str
    column: str


# The step and the row of each comparison with the peer.
COMPARISONS = {
    "cpu": ("production", "geometric mean"),
    "pod-cpu": ("pod-cpu", "all servers"),
    "memory": ("production", "memory afterwards (PSS), all processes"),
    "start": ("start", "median"),
    "crds": ("crds", "memory (PSS) after reading OpenAPI v2"),
}
COLUMNS = {"ratio": "ratio", "kuorum": "kuorum", "peer": "kube-apiserver"}
HEADLINES = {
    f"{name}.{side}": Headline(step, row, column)
    for name, (step, row) in COMPARISONS.items()
    for side, column in COLUMNS.items()
} | {"failover.median": Headline("failover", "SIGKILL", "median")}
# Nothing quotes these ratios, but the manual gives their ranges.
READS = [
    f"{verb} the {objects}, {media}"
    for objects in ("Pods", "ConfigMaps")
    for verb in ("list", "stream")
    for media in ("JSON", "protobuf")
]
WRITES = ["patch a Pod with ten informers, 100 /s", "create a Pod", "create a ConfigMap"]
HEADLINES |= {
    f"scalability.{row}": Headline("scalability", row, "ratio")
    for row in (*WRITES, *READS, *(f"{read}: client" for read in READS))
}
UNITS = {"µs": 1e-6, "ms": 1e-3, "s": 1, "MB": 1, "×": 1}


def of_step(step: str) -> dict[str, Headline]:
    return {name: headline for name, headline in HEADLINES.items() if headline.step == step}


def magnitude(cell: str) -> float:
    try:
        number, unit = cell.split()
        return float(number.replace(",", "")) * UNITS[unit]
    except (ValueError, KeyError) as error:
        raise Failure(f"{cell!r} is not a number with a known unit") from error


def median(cells: list[str]) -> str:
    """The number of runs is odd, so the median is a value that was measured."""
    return sorted(cells, key=magnitude)[len(cells) // 2]


def rounded(cell: str, digits: int) -> str:
    number, unit = cell.replace(",", "").split()
    value = float(f"{float(number):.{digits}g}")
    return f"{value:,g} {unit}"


def rounded_median(cells: list[str]) -> str:
    """Keeps one significant digit if the result lies within the range of the runs, and otherwise two."""
    values = [magnitude(cell) for cell in cells]
    coarse = rounded(median(cells), digits=1)
    if min(values) <= magnitude(coarse) <= max(values):
        return coarse
    return rounded(median(cells), digits=2)


def quote(results: Results, name: str) -> str | None:
    """Returns a rounded headline, unless its step has failed."""
    headline = HEADLINES[name]
    outcome = results.outcome(headline.step)
    if outcome.failure:
        return None
    return rounded_median(outcome.samples.get(name) or [outcome.cell(headline.row, headline.column)])


def combine(step: str, runs: list[Outcome]) -> Outcome:
    """Keeps the headlines of all runs, and the tables of the run whose first headline is the median.

    The tables come from one run, so that their sums and ratios agree with their other cells.
    """
    if len(runs) == 1:
        return runs[0]

    samples = {
        name: [run.cell(headline.row, headline.column) for run in runs] for name, headline in of_step(step).items()
    }
    first = next(iter(samples.values()))
    middle = runs[first.index(median(first))]
    return Outcome(middle.setup, middle.blocks, samples=samples)


def ranges(step: str, outcome: Outcome) -> Table:
    table = [[f"over {outcome.runs()} runs", "lowest", "median", "highest"]]
    for name, headline in of_step(step).items():
        cells = sorted(outcome.samples[name], key=magnitude)
        table.append([f"{headline.row}: {headline.column}", cells[0], median(cells), cells[-1]])
    return table
