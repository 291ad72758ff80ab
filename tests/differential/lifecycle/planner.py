"""Chooses the steps of a case. Each is chosen after the one before has run, from the reference's copy of the object."""

from collections.abc import Iterator

from ..documents import Json, Path, dig
from ..mutate import Mutator
from ..patches import Edit, edited
from .steps import READS, Step, Subject

VERBS = {
    "update": 14,
    "replace": 5,
    "update-protobuf": 5,
    "json-patch": 11,
    "merge-patch": 11,
    "strategic-patch": 13,
    "apply": 22,
    "delete": 1,
    "get": 3,
    "get-table": 6,
    "get-protobuf": 7,
}
# The part of an object that a subresource writes.
FOCUS: dict[str, Path] = {
    "status": ["status"],
    "approval": ["status"],
    "resize": ["spec", "containers"],
    "scale": ["spec"],
}
DRY_RUN = {"dryRun": "All"}


class Planner:
    def __init__(self, subject: Subject, mutator: Mutator) -> None:
        self.subject, self.sample, self.catalog = subject, subject.sample, subject.catalog
        self.mutator, self.rng = mutator, mutator.rng
        self._applied: dict[tuple[str, str], Json] = {}  # What each manager last applied to each subresource.

    def life(self) -> Iterator[Step]:
        """Creates the object, from the unchanged sample if the first attempt is rejected, and then uses it."""
        yield self.step(self.rng.choice(["create", "create", "apply"]), dry_run=False)
        if self.subject.current() is None:
            yield Step("create", body=self.sample)
        for verb in self._verbs():
            if self.subject.current() is not None:
                yield self.step(verb, dry_run=self.rng.random() < 0.1)

    def dry_runs(self) -> Iterator[Step]:
        """Uses an existing object without changing it."""
        return (self.step(verb, dry_run=True) for verb in self._verbs() if verb != "delete")

    def step(self, verb: str, dry_run: bool) -> Step:
        exists = verb != "create" and self.subject.current() is not None
        version, subresource = self._target(verb) if exists else ("", "")
        if verb in READS:
            return Step(verb, version, subresource)
        if verb == "delete":
            return Step(verb, version, query=DRY_RUN if dry_run else {})
        query = self._query(verb, dry_run)
        if verb not in ("create", "replace", "apply"):
            current = self.subject.current(version, subresource) or self.sample
            edits = self._edits(current, version, subresource) if self.rng.random() < 0.97 else []
            return Step(verb, version, subresource, query, edits=edits)
        manager = query["fieldManager"]
        base = self._configuration(manager, subresource) if verb == "apply" and exists else self.sample
        body = edited(base, self._edits(base, version, subresource) if dry_run or self.rng.random() < 0.9 else [])
        if verb == "apply":
            self._applied[manager, subresource] = body
        elif dig(body, ["metadata", "name"]) != self.sample["metadata"].get("name"):
            query |= DRY_RUN  # Nothing would delete an object of another name.
        return Step(verb, version, subresource, query, body)

    def _verbs(self) -> list[str]:
        return self.rng.choices(list(VERBS), list(VERBS.values()), k=self.rng.randint(3, 10))

    def _target(self, verb: str) -> tuple[str, str]:
        """Chooses a version and a subresource. Bodies that come from the sample have its version."""
        version = "" if verb in ("apply", "replace") else self.rng.choice(self.catalog.versions(self.sample))
        if verb in ("delete", "replace") or self.rng.random() >= 0.7:
            return version, ""
        subresource = self.rng.choice([*self.catalog.resource(self.sample, version).subresources, ""])
        return version, "" if verb in READS and subresource != "scale" else subresource

    def _query(self, verb: str, dry_run: bool) -> dict[str, str]:
        query = {"fieldManager": self.rng.choice(["alice", "bob"])}
        if verb == "apply" and self.rng.random() < 0.5:
            query["force"] = "true"
        if self.rng.random() < 0.2:
            query["fieldValidation"] = self.rng.choice(["Strict", "Ignore"])
        return query | DRY_RUN if dry_run else query

    def _configuration(self, manager: str, subresource: str) -> Json:
        """Chooses what an apply to an existing object starts from."""
        whole = self.sample
        bare = {
            "apiVersion": whole["apiVersion"],
            "kind": whole["kind"],
            "metadata": {"name": whole["metadata"]["name"]},
        }
        if subresource == "scale":
            whole = bare | {"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 2}}
        last = self._applied.get((manager, subresource), whole)
        return self.rng.choice([whole, bare if subresource == "status" else whole, last, last])

    def _edits(self, document: Json, version: str, subresource: str) -> list[Edit]:
        schema = self.catalog.resource(self.sample, version).schema
        if subresource == "scale":
            schema = self.catalog.schemas.resolve({"$ref": "io.k8s.api.autoscaling.v1.Scale"}, "")
        return self.mutator.edits(document, schema, FOCUS.get(subresource, []))
