"""Reads and updates of stored objects that are invalid today, or that use fields whose feature gates are off."""

from collections.abc import Iterator
from random import Random

from ...support.testbed import SetupError
from ..documents import Json
from ..lifecycle.old_objects import NAME_PREFIX
from ..lifecycle.planner import Planner
from ..lifecycle.steps import Subject
from ..pair import Exchange, Pair
from .objects import Objects


class Old(Objects):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        kinds = {sample["kind"]: sample for sample in self.samples if self.catalog.resource(sample).stored}
        self.stored = [old for sample in kinds.values() for old in self._list(sample)]
        if not self.stored:
            raise SetupError("the reference has no old objects")

    def case(self, rng: Random) -> Iterator[Exchange]:
        self.mutator.rng = rng
        subject = Subject(self.pair, self.catalog, rng.choice(self.stored))
        yield from subject.run(Planner(subject, self.mutator).dry_runs())

    def _list(self, sample: Json) -> Iterator[Json]:
        for item in self.pair.reference.get(self.catalog.collection(sample)).json["items"]:
            if item["metadata"]["name"].startswith(NAME_PREFIX):
                del item["metadata"]["resourceVersion"]
                yield {"apiVersion": sample["apiVersion"], "kind": sample["kind"], **item}


SUITE = Old
