"""Fills the manual's `<!-- figures: NAME -->…<!-- end -->` with the results of a step, or with one figure."""

import re
from pathlib import Path

from suite import chart, headlines, latency, limits, lone, size
from suite.results import Block, Failure, Outcome, Results
from suite.steps import STEPS

PAGES = "README.md", "docs/performance.md", "docs/reliability.md", "benches/README.md"
CHART = "docs/images/comparison.svg"
BEGIN, END = "<!-- figures:", "<!-- end -->"
MARKED = re.compile(rf"{BEGIN} (\S+) -->(?:(?!{BEGIN}).)*?{END}", re.DOTALL)
# These steps share their table with the step `peer-NAME`, which is separate because the peer carries a smaller size.
SHARED_TABLES = {"limits": limits.side_by_side, "size": size.side_by_side}


def markdown(block: Block) -> str:
    if isinstance(block, str):
        return block
    header, *rows = (f"| {' | '.join(cells)} |" for cells in block)
    return "\n".join([header, "|---" * len(block[0]) + "|", *rows])


def caption(outcome: Outcome) -> str:
    setup = outcome.setup
    processors = setup.machine.partition(",")[0]
    runs = f"{outcome.runs()} runs" if outcome.samples else "one run"
    return f"<sub>{setup.binary} at {setup.commit}{setup.beside()}; {runs} on {processors}; {setup.date}</sub>"


def failure_notice(outcome: Outcome) -> list[str]:
    return [f"**This step failed:** {outcome.failure}."] if outcome.failure else []


def blocks(results: Results, name: str) -> list[Block]:
    if name not in STEPS:
        raise Failure(f"no step or figure is named {name}")
    outcome = results.outcome(name)
    ranges = [headlines.ranges(name, outcome)] if outcome.samples else []
    measured = outcome.blocks
    if name == "latency":
        measured = [latency.mark_saturated(block) if isinstance(block, list) else block for block in measured]
    if name == "lone" and not outcome.failure:
        measured = [*lone.comparison(outcome.tables())]
    return [*failure_notice(outcome), *measured, *ranges, caption(outcome)]


def shared_blocks(results: Results, name: str) -> list[Block]:
    ours = results.outcome(name)
    peer = results.steps.get(f"peer-{name}")
    if not peer:
        return blocks(results, name)

    tables = ours.tables()
    if tables and peer.tables():
        tables = [SHARED_TABLES[name](tables[0], peer.tables()[0])]
    peer_notes = [f"The peer: {note}" for note in (*failure_notice(peer), caption(peer))]
    return [*failure_notice(ours), *tables, caption(ours), *peer_notes]


def floor_blocks(outcome: Outcome) -> list[Block]:
    return [*(failure_notice(outcome) or lone.floor(outcome.tables())), caption(outcome)]


def torture_verdict(outcome: Outcome) -> str:
    """The claim is generated with its figure, so that no page makes it unless the step has passed."""
    if outcome.failure or outcome.cell("all", "violations") != "0":
        return "**failed**"
    return f"found no violation in {outcome.cell('all', 'operations checked')} operations"


def conformance_verdict(outcome: Outcome) -> str:
    for _header, (_program, passed, failed) in outcome.tables():
        if int(failed):
            return f"passes {passed} of the {int(passed) + int(failed)}"
        if not outcome.failure:
            return f"passes all {passed}"
    return "**has not completed** the"


def contents(results: Results, name: str) -> str:
    if name == "torture.verdict":
        return torture_verdict(results.outcome("torture"))
    if name == "conformance.verdict":
        return conformance_verdict(results.outcome("conformance"))
    if name in headlines.HEADLINES:
        return headlines.quote(results, name) or "(the benchmark failed)"

    if name == "lone.floor":
        shown = floor_blocks(results.outcome("lone"))
    elif name in SHARED_TABLES:
        shown = shared_blocks(results, name)
    else:
        shown = blocks(results, name)
    return "\n\n".join(["", *map(markdown, shown), ""])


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
