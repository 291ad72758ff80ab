"""Aims at single rules of validation: the samples use rare fields, and the edits mostly break what is there.

A case stores a sample with its status, and then tries edits in dry runs, so each starts from a valid object.
"""

from collections.abc import Iterator
from random import Random

from ..documents import Json, Path, compact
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
CREATES, UPDATES = 8, 8


class Rules(Objects):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        self.samples += self.catalog.load("rules.jsonl") * 4
        self.sizes = [min(len(compact(sample)), 1500) for sample in self.samples]
        self.mutator = Mutator(self.catalog.schemas, self.samples, OPERATIONS)

    def case(self, rng: Random) -> Iterator[Exchange]:
        self.mutator.rng = rng
        [sample] = rng.choices(self.samples, self.sizes)
        subject = Subject(self.pair, self.catalog, sample)
        yield from subject.run(self._steps(subject, rng))

    def _steps(self, subject: Subject, rng: Random) -> Iterator[Step]:
        sample, resource = subject.sample, self.catalog.resource(subject.sample)
        new = {key: value for key, value in sample.items() if key != "status"}
        for _ in range(CREATES):
            yield Step("create", query=DRY_RUN, body=edited(new, self._edits(new, [])))
        if sample["kind"] in FIXTURES or not resource.stored:
            return
        yield Step("create", body=new)
        if subject.current() is None:
            return
        targets = ["", "", *(name for name in resource.subresources if name != "scale")]
        if "status" in sample and "status" in targets:
            yield Step("update", "", "status", edits=[{"op": "add", "path": ["status"], "value": sample["status"]}])
            targets += ["status"] * 3
        for target in rng.choices(targets, k=UPDATES):
            yield Step("update", "", target, DRY_RUN, edits=self._edits(subject.current(), FOCUS.get(target, [])))

    def _edits(self, document: Json, focus: Path) -> list[Edit]:
        return self.mutator.edits(document, self.catalog.resource(document).schema, focus)


SUITE = Rules
