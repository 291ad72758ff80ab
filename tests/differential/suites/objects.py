"""Every verb on objects of every kind. A case is one create in a dry run, or the life of an object."""

from collections.abc import Iterator
from random import Random

from ..documents import load
from ..lifecycle.catalog import FIXTURES, Catalog
from ..lifecycle.planner import Planner
from ..lifecycle.shrink import shrink
from ..lifecycle.steps import Subject
from ..mutate import Mutator
from ..pair import Exchange, Pair
from ..suite import Suite

# How often a kind is chosen. The default is 1.
WEIGHTS = load("weights.json")


class Objects(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        self.catalog = catalog = Catalog(pair)
        self.samples = catalog.load("objects.jsonl")
        self.mutator = Mutator(catalog.schemas, self.samples + catalog.load("examples.jsonl"))
        # An interrupted run may have left its object.
        for path in {catalog.path(sample) for sample in self.samples if catalog.resource(sample).stored}:
            pair.remove(path)

    def case(self, rng: Random) -> Iterator[Exchange]:
        self.mutator.rng = rng
        kinds = sorted({sample["kind"] for sample in self.samples})
        [kind] = rng.choices(kinds, [WEIGHTS.get(kind, 1) for kind in kinds])
        sample = rng.choice([sample for sample in self.samples if sample["kind"] == kind])
        only_create = rng.random() < 0.6 or not self.catalog.resource(sample).stored
        subject = Subject(self.pair, self.catalog, sample if only_create else FIXTURES.get(kind, sample))
        planner = Planner(subject, self.mutator)
        if only_create:
            yield from subject.run([planner.step("create", dry_run=True)])
        else:
            yield from subject.run(planner.dry_runs() if kind in FIXTURES else planner.life())

    def shrink(self, example: list[Exchange], attempts: int) -> list[Exchange]:
        return shrink(self.pair, self.catalog, example, attempts)


SUITE = Objects
