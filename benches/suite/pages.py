"""Fills the manual's `<!-- figures: NAME -->…<!-- end -->` with the results of a step, or with one figure."""

import re
from pathlib import Path

from suite import chart
from suite.results import Block, Failure, Results, Setup
from suite.steps import STEPS

PAGES = "README.md", "docs/performance.md", "docs/reliability.md", "docs/hardware.md"
CHART = "docs/images/comparison.svg"
BEGIN, END = "<!-- figures:", "<!-- end -->"
MARKED = re.compile(rf"{BEGIN} (\S+) -->(?:(?!{BEGIN}).)*?{END}", re.DOTALL)

# The step, row and column of each figure that a sentence can quote.
FIGURES = {
    f"{name}.{side}": (panel.step, panel.row, column)
    for name, panel in chart.PANELS.items()
    for side, column in chart.COLUMNS.items()
} | {
    "simulation.seeds": ("simulation", "seeds that passed", "count"),
    "failover.median": ("failover", "SIGKILL", "median"),
}
# The row and column of each figure of the step `faults`.
ZONE_FIGURES = {
    "zones.near": ("near-20ms", "p50"),
    "zones.far": ("far-20ms", "p50"),
    "zones.bytes": ("near-2ms", "kB per write"),
}


def markdown(block: Block) -> str:
    if isinstance(block, str):
        return block
    header, *rows = (f"| {' | '.join(cells)} |" for cells in block)
    return "\n".join([header, "|---" * len(block[0]) + "|", *rows])


def caption(setup: Setup) -> str:
    processors = setup.machine.partition(",")[0]
    return f"<sub>{setup.binary} at {setup.commit}{setup.beside()}; {processors}; {setup.date}</sub>"


def blocks(results: Results, name: str) -> list[Block]:
    """A step without a result shows nothing, so its section has only the method."""
    if name not in STEPS:
        raise Failure(f"no step or figure is named {name}")
    if not (outcome := results.steps.get(name)):
        return []
    failure = [f"**This step failed:** {outcome.failure}."] if outcome.failure else []
    return [*failure, *outcome.blocks, caption(outcome.setup)]


def torture_verdict(results: Results) -> str:
    """The claim is generated with its figure, so that no page makes it unless the step has passed."""
    if results.cell("torture", "all", "violations") != "0":
        return "**failed**"
    return f"found no violation in {results.cell('torture', 'all', 'operations checked')} operations"


def zone_figure(results: Results, name: str) -> str:
    """Returns kuorum's side of a cell that shows both stacks."""
    cell = results.cell("faults", *ZONE_FIGURES[name]) if "faults" in results.steps else None
    return cell.strip("*").partition(" / ")[0] if cell else "(not measured)"


def contents(results: Results, name: str) -> str:
    if name == "torture.verdict":
        return torture_verdict(results)
    if name == "headlines.setup":
        return chart.measured_with(results)
    if name in ZONE_FIGURES:
        return zone_figure(results, name)
    if name in FIGURES:
        return results.cell(*FIGURES[name]) or "(the benchmark failed)"
    return "\n\n".join(["", *map(markdown, blocks(results, name)), ""])


def filled(results: Results, page: Path) -> str:
    text, count = MARKED.subn(lambda at: f"{BEGIN} {at[1]} -->{contents(results, at[1])}{END}", page.read_text())
    if count != text.count(BEGIN):
        raise Failure(f"a marker in {page.name} is malformed, or lacks its {END}")
    return text


def outdated(results: Results, root: Path) -> dict[Path, str]:
    """Returns the files that do not show these results, each with the text that does."""
    texts = {root / page: filled(results, root / page) for page in PAGES} | {root / CHART: chart.svg(results)}
    return {file: text for file, text in texts.items() if not file.exists() or file.read_text() != text}


def render(results: Results, root: Path) -> None:
    for file, text in outdated(results, root).items():
        file.write_text(text)
