"""Fills the manual's `<!-- figures: NAME -->…<!-- end -->` with the set-up, the results of a step, or one figure."""

import re
from pathlib import Path

from suite import chart
from suite.results import Block, Failure, Results
from suite.steps import STEPS

PAGES = "README.md", "docs/performance.md", "docs/reliability.md"
CHART = "docs/images/comparison.svg"
BEGIN, END = "<!-- figures:", "<!-- end -->"
MARKED = re.compile(rf"{BEGIN} (\S+) -->(?:(?!{BEGIN}).)*?{END}", re.DOTALL)
NOT_MEASURED = "This was not measured in this run."

# The step, row and column of each figure that a sentence can quote.
FIGURES = {
    f"{name}.{side}": (panel.step, panel.row, column)
    for name, panel in chart.PANELS.items()
    for side, column in chart.COLUMNS.items()
} | {
    "simulation.seeds": ("simulation", "seeds that passed", "count"),
    "failover.median": ("failover", "SIGKILL", "median"),
}


def markdown(block: Block) -> str:
    if isinstance(block, str):
        return block
    header, *rows = (f"| {' | '.join(cells)} |" for cells in block)
    return "\n".join([header, "|---" * len(block[0]) + "|", *rows])


def blocks(results: Results, name: str) -> list[Block]:
    if name == "setup":
        rows = [list(part) for part in sorted(results.setup.items(), reverse=True)]
        return [[["part", "in this run"], *rows] if rows else "Nothing was measured for this release."]
    if name not in STEPS:
        raise Failure(f"no step or figure is named {name}")
    if not (outcome := results.steps.get(name)):
        return [NOT_MEASURED]
    return [f"**This step failed:** {outcome.failure}.", *outcome.blocks] if outcome.failure else outcome.blocks


def torture_verdict(results: Results) -> str:
    """The claim is generated with its figure, so that no page makes it unless the step has passed."""
    if "torture" not in results.steps:
        return "was not run for this release"
    if results.cell("torture", "all", "violations") != "0":
        return "**failed** for this release"
    return f"found no violation in {results.cell('torture', 'all', 'operations checked')} operations"


def contents(results: Results, name: str) -> str:
    if name == "torture.verdict":
        return torture_verdict(results)
    if name in FIGURES:
        return results.cell(*FIGURES[name]) or "(not measured)"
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
