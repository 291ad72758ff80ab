"""Sums up exchanges, of any number of seeds and suites, and prints them as Markdown."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from .compare import ASPECTS, Differences, worst_aspect
from .documents import dig
from .intended import classify
from .pair import Exchange

ALL = "all"
CASES_SHOWN = 20


@dataclass
class Report:
    # These three count requests, by the row of the summary.
    compared: Counter[str] = field(default_factory=Counter)
    differing: Counter[str] = field(default_factory=Counter)
    unlisted: Counter[str] = field(default_factory=Counter)
    reasons: Counter[str] = field(default_factory=Counter)
    groups: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))  # The cases of each.
    examples: dict[str, str] = field(default_factory=dict)  # By group.
    failures: list[str] = field(default_factory=list)  # What could not be run.
    varying: int = 0

    @property
    def passed(self) -> bool:
        return bool(self.compared) and not self.groups and not self.failures

    def count(self, exchange: Exchange, rows: list[str]) -> Differences:
        """Counts an exchange in the given rows and in those of its aspects, and returns its unlisted differences."""
        found, rows = exchange.differences, [ALL, *rows]
        self.compared.update([*rows, *found])
        self.varying += exchange.varies
        if not worst_aspect(found):
            return {}
        unlisted, reasons = classify(exchange)
        self.differing.update([*rows, *(aspect for aspect in found if found[aspect])])
        self.unlisted.update([*rows, *unlisted] if unlisted else [])
        self.reasons.update(reasons)
        return unlisted

    def add(self, other: "Report") -> None:
        self.compared += other.compared
        self.differing += other.differing
        self.unlisted += other.unlisted
        self.reasons += other.reasons
        self.failures += other.failures
        self.varying += other.varying
        for name, example in other.examples.items():
            self.groups[name] += other.groups[name]
            self.examples[name] = min(example, self.examples.get(name, example), key=len)

    def summary(self) -> Iterator[str]:
        yield "| requests | compared | agree | % | listed | unlisted |\n|---|---|---|---|---|---|"
        for row in [ALL, *ASPECTS, *sorted(self.compared.keys() - {ALL, *ASPECTS})]:
            if compared := self.compared[row]:
                agree, unlisted = compared - self.differing[row], self.unlisted[row]
                listed = self.differing[row] - unlisted
                yield f"| {row} | {compared} | {agree} | {100 * agree / compared:.2f} | {listed} | {unlisted} |"
        yield f"\n{self.varying} agree only because the reference's own response varies.\n"
        yield from (f"- {count} listed: {reason}" for reason, count in self.reasons.most_common())
        yield from (f"- Could not run {failure:.2500}" for failure in self.failures)

    def details(self) -> Iterator[str]:
        """Yields each group of unlisted differences with its example, the most serious and frequent first."""
        for name in sorted(self.groups, key=lambda name: (ASPECTS.index(name.split(":")[0]), -len(self.groups[name]))):
            cases, example = self.groups[name], self.examples[name]
            yield f"\n## {len(cases)} × {name}\n\n{example}"
            # The same symptom can have another cause in another case.
            if others := [f"- `{case}`" for case in dict.fromkeys(cases) if f"`{case}`" not in example]:
                yield "\n".join(["\nAlso in:\n", *others[:CASES_SHOWN]])


def describe(case: str, example: list[Exchange]) -> str:
    """Prints the requests of an example, and how the responses to the last one differ."""
    lines = [f"{each.request!s:.5000}\n-> {each.reference.status} and {each.candidate.status}" for each in example]
    last = example[-1]
    for side, response in (("reference", last.reference), ("candidate", last.candidate)):
        if not response.ok:
            lines.append(f"{side}: {dig(response.json, ['message']) or response.body!s:.700}")
    for aspect, differences in (classify(last)[0] or last.differences).items():
        lines += [f"[{aspect}] {difference:.2000}" for difference in differences[:4]]
    return "\n".join([f"`{case}`\n", "```text", *lines, "```"])
