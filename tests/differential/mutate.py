"""Random values and edits that follow a schema."""

import re
from collections import defaultdict
from collections.abc import Mapping
from functools import lru_cache
from random import Random

from .documents import Json, Path, clone, dig, load
from .openapi import Part, Schemas
from .patches import Edit, edited

VALUES = load("values.json")
OPERATIONS = {
    "add": 34,
    "add-zero": 12,
    "change": 20,
    "append": 8,
    "remove": 10,
    "boundary": 6,
    "empty": 5,
    "null": 3,
    "duplicate": 3,
    "move": 2,
    "mistype": 2,
    "unknown": 1,
}
ZEROS = {"object": {}, "array": [], "string": "", "integer": 0, "number": 0, "boolean": False}
IDENTITY = (["kind"], ["apiVersion"], ["metadata", "name"])
# Servers choose different names.
NEVER_ADDED = {"generateName"}
# One more than the usual limits for the items of a list, and for the bytes of a string.
LONG_LISTS = [3, 5, 9, 11, 17, 21, 33, 33, 65, 65, 101, 129, 257]
LONG_STRINGS = [64, 65, 129, 254, 257, 317, 513, 1025, 2049, 4097, 10241, 32769]
GROWN_BYTES_MAX = 40_000


@lru_cache(maxsize=16384)
def _row(table: str, name: str) -> Json:
    """Returns the first row of a table in values.json whose pattern matches the name."""
    return next(row for pattern, row in VALUES[table].items() if re.search(pattern, name))


class Mutator:
    def __init__(self, schemas: Schemas, examples: list[Json], operations: Mapping[str, int] = OPERATIONS) -> None:
        """The parts of the `examples` become plausible values. `operations` has the weight of each kind of edit."""
        self.schemas, self.operations, self.rng = schemas, operations, Random()
        self.seen: dict[str, list[Json]] = defaultdict(list)  # By the schema's `id`.
        for example in examples:
            root = schemas.resources[example["apiVersion"], example["kind"]].schema
            for _, value, schema in schemas.walk(example, root, []):
                if value not in self.seen[schema["id"]]:
                    self.seen[schema["id"]].append(value)

    def edits(self, document: Json, root: Json, focus: Path) -> list[Edit]:
        """Picks one to three edits."""
        found: list[Edit] = []
        for _ in range(self.rng.choice([1, 1, 2, 2, 3])):
            found.append(self.edit(edited(document, found) if found else document, root, focus))
        return found

    def edit(self, document: Json, root: Json, focus: Path) -> Edit:
        """Picks one edit, usually below `focus` and outside the object's metadata."""
        rng, parts = self.rng, self.schemas.walk(document, root, [])
        if rng.random() < 0.85:
            if len(focus) == 1 and dig(document, focus) is None:
                return {"op": "add", "path": focus, "value": self.plausible(self.schemas.child(root, focus[0]))}
            parts = [p for p in parts if p[0][: len(focus)] == focus and p[0][:1] != ["metadata"]] or parts
        if rng.random() < 0.95:
            parts = [part for part in parts if part[0] not in IDENTITY]
        rng.shuffle(parts)
        for operation in rng.choices(list(self.operations), list(self.operations.values()), k=20):
            for part in parts:
                if edit := self._extend(operation, part) or self._replace(operation, part):
                    return edit
        return {"op": "add", "path": ["metadata", "labels"], "value": {"a": "b"}}

    def plausible(self, schema: Json, depth: int = 0) -> Json:
        """Returns a value of the right type that is often valid."""
        rng, name = self.rng, schema["id"]
        if schema.get("enum") and rng.random() < 0.93:
            return rng.choice(schema["enum"])
        if self.seen[name] and rng.random() < (0.35 if depth == 0 else 0.6):
            return clone(rng.choice(self.seen[name]))
        if schema.get("type") == "array":
            return [self.plausible(self.schemas.child(schema, 0), depth + 1) for _ in range(rng.choice([1, 1, 1, 2]))]
        if "properties" in schema:
            optional = sorted(set(schema["properties"]) - NEVER_ADDED)
            extra = rng.sample(optional, min(len(optional), rng.choice([1, 1, 2, 3]))) if depth < 6 else []
            keys = sorted({*schema.get("required", []), *extra})
        elif isinstance(schema.get("additionalProperties"), dict):
            keys = [self.word("keys", name) for _ in range(rng.choice([1, 1, 2]))]
        else:
            return self._scalar(schema)
        return {key: self.plausible(self.schemas.child(schema, key), depth + 1) for key in keys}

    def word(self, table: str, name: str) -> Json:
        return clone(self.rng.choice(_row(table, name)))

    def _scalar(self, schema: Json) -> Json:
        kind = "int-or-string" if schema.get("x-kubernetes-int-or-string") else schema.get("type") or "any"
        documented = re.findall(r"[\"'`]([A-Z][A-Za-z]+)[\"'`]", schema.get("description", ""))
        if kind == "string" and documented and self.rng.random() < 0.6:
            return self.rng.choice(documented)
        return self.word("plausible", f"{kind}/{schema.get('format', '')}/{schema['id']}")

    def _extend(self, operation: str, part: Part) -> Edit | None:
        """Returns an edit within an object or a list, if the operation is of that kind and fits the part."""
        rng, (path, value, schema) = self.rng, part
        match operation, value:
            case "unknown", dict():
                key, new = rng.choice(VALUES["unknown"])
            case "add" | "add-zero", dict():
                known = schema["properties"] if "properties" in schema else [self.word("keys", schema["id"])]
                if not (absent := set(known) - set(value) - NEVER_ADDED):
                    return None
                child = self.schemas.child(schema, key := rng.choice(sorted(absent)))
                new = self.plausible(child) if operation == "add" else ZEROS.get(child.get("type"))
            case "odd-key", dict() if "additionalProperties" in schema:
                key = self.word("odd-keys", schema["id"])
                new = self.plausible(self.schemas.child(schema, key))
            case "append", list():
                key, new = rng.randint(0, len(value)), self.plausible(self.schemas.child(schema, 0))
            case "duplicate", [_, *_]:
                return {"op": "copy", "from": [*path, rng.randrange(len(value))], "path": [*path, len(value)]}
            case "move", [_, _, *_]:
                return {"op": "move", "from": [*path, len(value) - 1], "path": [*path, 0]}
            case _:
                return None
        return {"op": "add", "path": [*path, key], "value": new}

    def _replace(self, operation: str, part: Part) -> Edit | None:
        """Returns an edit that replaces or removes the part, if the operation is of that kind and fits it."""
        path, value, schema = part
        if not path:
            return None
        match operation:
            case "remove":
                return {"op": "remove", "path": path}
            case "boundary" | "odd" if not isinstance(value, (bool, dict, list)):
                new = self.word(operation, f"{type(value).__name__}/{schema.get('format', '')}/{schema['id']}")
            case "change":
                new = self.plausible(schema)
            case "empty":
                new = value and type(value)()
            case "null":
                new = None
            case "mistype":
                new = self.word("plausible", "any/")
            case "grow" if value and path[0] != "metadata":
                new = self._grown(value, schema)
            case _:
                return None
        return {"op": "replace", "path": path, "value": new} if new != value else None

    def _grown(self, value: Json, schema: Json) -> Json:
        if isinstance(value, str):
            return value.ljust(self.rng.choice(LONG_STRINGS), "z")
        count = self.rng.choice(LONG_LISTS)
        if count * len(repr(value)) > GROWN_BYTES_MAX:
            return value
        if isinstance(value, dict) and "additionalProperties" in schema:
            return {f"{min(value)}{index}": value[min(value)] for index in range(count)}
        return value[:1] * count if isinstance(value, list) else value
