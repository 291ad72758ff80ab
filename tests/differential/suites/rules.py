"""Aims at single rules of validation: the samples use rare fields, and the edits mostly break what is there.

Edits are only tried in dry runs, so each starts from the sample. Samples for rules that tie several fields together
are invalid to begin with.
"""

from collections.abc import Iterator
from itertools import chain
from random import Random

from ..documents import Json, Path, compact, dig
from ..lifecycle.catalog import FIXTURES
from ..lifecycle.planner import DRY_RUN, FOCUS
from ..lifecycle.steps import Step, Subject
from ..mutate import Mutator
from ..pair import Exchange, Pair
from ..patches import Edit, edited
from .objects import Objects

OPERATIONS = {
    "odd": 24,
    "remove": 16,
    "add": 16,
    "change": 12,
    "empty": 8,
    "grow": 8,
    "boundary": 4,
    "duplicate": 4,
    "add-zero": 3,
    "append": 3,
    "odd-key": 2,
}
# The parts of a sample that only a subresource can write.
LATER: dict[str, Path] = {
    "ephemeralcontainers": ["spec", "ephemeralContainers"],
    "approval": ["status", "conditions"],
    "status": ["status"],
}
# Dry runs at each stage of a case.
ATTEMPTS = 6


class Rules(Objects):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        self.samples += self.catalog.load("rules.jsonl") * 4
        # A larger sample has more to break, so it is chosen more often, within limits.
        self.sizes = [300 + min(len(compact(sample)), 600) for sample in self.samples]
        self.mutator = Mutator(self.catalog.schemas, self.samples, OPERATIONS)

    def case(self, rng: Random) -> Iterator[Exchange]:
        self.mutator.rng = rng
        [sample] = rng.choices(self.samples, self.sizes)
        new = edited(sample, [{"op": "remove", "path": path} for path in LATER.values()])
        creates = [Step("create", query=DRY_RUN, body=edited(new, self._edits(new, []))) for _ in range(ATTEMPTS)]
        subject = Subject(self.pair, self.catalog, FIXTURES.get(sample["kind"], sample))
        yield from subject.run(chain(creates, self._store(subject, new), self._updates(subject, rng)))

    def _store(self, subject: Subject, new: Json) -> Iterator[Step]:
        """Stores the sample part by part. Some parts are immutable once set, so edits of each are tried first."""
        resource = self.catalog.resource(new)
        if new["kind"] in FIXTURES or not resource.stored:
            return
        yield Step("create", body=new)
        for subresource, path in LATER.items():
            if subresource in resource.subresources and dig(subject.sample, path) and subject.current():
                add = [{"op": "add", "path": path, "value": dig(subject.sample, path)}]
                for _ in range(ATTEMPTS):
                    edits = self._edits(edited(subject.current(), add), path)
                    yield Step("update", "", subresource, DRY_RUN, edits=add + edits)
                yield Step("update", "", subresource, edits=add)

    def _updates(self, subject: Subject, rng: Random) -> Iterator[Step]:
        resource = self.catalog.resource(subject.sample)
        if resource.stored and (current := subject.current()):
            for target in rng.choices(["", "", *sorted(set(resource.subresources) - {"scale"})], k=ATTEMPTS):
                yield Step("update", "", target, DRY_RUN, edits=self._edits(current, (FOCUS | LATER).get(target, [])))

    def _edits(self, document: Json, focus: Path) -> list[Edit]:
        return self.mutator.edits(document, self.catalog.resource(document).schema, focus)


SUITE = Rules
