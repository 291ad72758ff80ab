"""Prints the results of a run as Markdown."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from ..documents import compact
from .cases import Case
from .history import PREFIX, Step
from .verdict import Evidence, Verdict

FAILURES = [Verdict.DELETES_MORE, Verdict.DIFFERS, Verdict.FAILED]


@dataclass(frozen=True)
class Result:
    case: Case
    variant: str
    verdict: Verdict
    reasons: set[str] = field(default_factory=set)  # For its listed differences.
    details: str = ""


def describe(steps: list[Step], evidence: Evidence) -> str:
    lines = []
    for number, step in enumerate(steps, 1):
        lines.append(f"step {number}")
        lines += [f"  {each.method} {each.path} {compact(each.body) if each.body else ''}" for each in step.requests]

    lines.append(f"\nIn {evidence.occurrences()} of {len(evidence.outcomes)} plays, and never on the reference:")
    lines += map(str, evidence.unexplained())
    if any(outcome.reference != evidence.outcomes[0].reference for outcome in evidence.outcomes):
        lines.append("\nThe reference's own results vary, so more --repetitions may show a race.")
    return PREFIX.sub("case", "\n".join(lines))


def details(results: list[Result], arguments: str) -> Iterator[str]:
    """`arguments` are those that repeat a case, except `--cases`."""
    for verdict in [*FAILURES, Verdict.UNCONFIRMED]:
        matching = [result for result in results if result.verdict == verdict]
        if matching:
            yield f"# {len(matching)} × {verdict.value}\n"
        # A server that has gone fails all remaining cases with the same message.
        distinct = {result.details: result for result in matching}.values()
        for result in sorted(distinct, key=lambda result: (result.variant, len(result.details))):
            yield f"## {result.variant}: `{arguments} --cases {result.case}`\n\n```text\n{result.details}\n```\n"


def summary(results: list[Result]) -> Iterator[str]:
    yield _row(["cases", *(verdict.value for verdict in Verdict)])
    yield _row(["---"] * (1 + len(Verdict)))
    for family in ["all", *sorted({result.case.family for result in results})]:
        counts = Counter(result.verdict for result in results if family in ("all", result.case.family))
        yield _row([family, *(counts[verdict] for verdict in Verdict)])

    yield ""
    reasons = Counter(reason for result in results for reason in result.reasons)
    yield from (f"- {count} listed: {reason}" for reason, count in reasons.most_common())
    if races := [str(result.case) for result in results if result.verdict == Verdict.RACE]:
        yield f"- The reference races in {' '.join(races)}"


def _row(cells: Iterable[object]) -> str:
    return f"| {' | '.join(map(str, cells))} |"
