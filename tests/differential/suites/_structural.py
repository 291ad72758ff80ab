"""Generates structural schemas, and values that mostly fit them."""

from collections.abc import Iterator
from random import Random

from ..documents import Json, clone, load

DATA = load("schemas.json")
EMBEDDED = "x-kubernetes-embedded-resource"
INT_OR_STRING = "x-kubernetes-int-or-string"
LIST_TYPE = "x-kubernetes-list-type"
PRESERVE = "x-kubernetes-preserve-unknown-fields"
RULES = "x-kubernetes-validations"
# Every object has the first, which rules and list keys name. The last two need escaping in CEL.
NAMES = ["a", "b", "c-d", "in"]
DEPTH_MAX = 3


def subschemas(schema: Json) -> Iterator[Json]:
    """Yields a schema and those of its fields and items, at any depth."""
    yield schema
    for child in [*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")]:
        if isinstance(child, dict):
            yield from subschemas(child)


class Generator:
    def __init__(self, rng: Random) -> None:
        self.rng = rng

    def object_schema(self, depth: int = 0) -> Json:
        """Returns a structure whose only constraints are types and formats."""
        others = {name: self._schema(depth + 1) for name in self.rng.sample(NAMES[1:], self.rng.randint(1, 3))}
        return {"type": "object", "properties": {"a": self._scalar_schema()} | others}

    def stricter(self, root: Json) -> Json:
        """Returns a copy with a few more constraints, rules or defaults."""
        root = clone(root)
        for schema in self.rng.choices(list(subschemas(root)), k=3):
            schema.update(self._constraint(schema))
        return root

    def damaged(self, root: Json) -> Json:
        """Returns a copy with one keyword or rule that is probably invalid."""
        root = clone(root)
        rule = self._pick(self._pick(list(DATA["rules"].values())))
        if self.rng.random() < 0.5:
            rule = self._misspelled(rule, DATA["tokens"])
        rules = {RULES: [{"rule": rule} | self._pick(DATA["oddRuleOptions"])]}
        self.rng.choice(list(subschemas(root))).update(self._pick([rules, self._pick(DATA["oddities"])]))
        return root

    def value(self, schema: Json) -> Json:
        rng, kind = self.rng, schema.get("type", "")
        if rng.random() < 0.03:
            return self._pick([None, self._pick(DATA["values"][""])])
        if kind == "array":
            return [self.value(schema["items"]) for _ in range(rng.randint(0, 3))]
        if kind == "object":
            return self._object(schema)
        if kind == "string" and schema.get("format") in DATA["formats"]:
            text = self._pick(DATA["formats"][schema["format"]])
            return self._misspelled(text, ["", *"09aT -+.:/@%[("]) if rng.random() < 0.3 else text
        return self._pick(DATA["values"][kind])

    def _object(self, schema: Json) -> Json:
        fields = schema.get("properties") or dict.fromkeys(NAMES[:2], schema["additionalProperties"])
        value = {name: self.value(child) for name, child in fields.items() if self.rng.random() < 0.7}
        if schema.get(EMBEDDED) or self.rng.random() < (0.5 if schema.get(PRESERVE) else 0.03):
            kind = self._pick(["Thing"] * 9 + ["", 1, None])
            value |= {"apiVersion": "v1", "kind": kind, "metadata": self._pick(DATA["metadata"])}
        return value

    def _scalar_schema(self) -> Json:
        formatted = {"type": "string", "format": self._pick(list(DATA["formats"]))}
        plain = [{"type": kind} for kind in ("string", "integer", "number", "boolean")]
        return self._pick([*plain, formatted, formatted, {INT_OR_STRING: True}])

    def _schema(self, depth: int) -> Json:
        # The limits keep the estimated cost of most rules within the budget.
        array: Json = {"type": "array", "maxItems": 4}
        match self._pick(["object", "object", "map", "list", "set", "keyed", "free"] + ["scalar"] * 4 * depth):
            case "object" if depth < DEPTH_MAX:
                extensions = [{}, {PRESERVE: True}, {EMBEDDED: True}, {"x-kubernetes-map-type": "atomic"}]
                return self.object_schema(depth) | self._pick(extensions)
            case "map":
                return {"type": "object", "maxProperties": 4, "additionalProperties": self._schema(depth + 1)}
            case "list":
                return array | {"items": self._schema(depth + 1)} | self._pick([{}, {}, {PRESERVE: True}])
            case "set":
                return array | {"items": self._scalar_schema(), LIST_TYPE: "set"}
            case "keyed" if depth < DEPTH_MAX:
                items = self.object_schema(depth + 1) | {"required": ["a"]}
                return array | {"items": items, LIST_TYPE: "map", "x-kubernetes-list-map-keys": ["a"]}
            case "free":
                return {PRESERVE: True}
        return self._scalar_schema()

    def _constraint(self, schema: Json) -> Json:
        kind = schema.get("type", "")
        first, second = clone(self.rng.sample(DATA["keywords"][kind], 2))
        match self._pick(["keyword", "keyword", "rule", "rule", "rule", "combinator", "default", "structure"]):
            case "rule":
                rule = self._pick([*DATA["rules"].get(schema.get("format"), DATA["rules"][kind]), "self == oldSelf"])
                return {RULES: [{"rule": rule} | self._pick(DATA["ruleOptions"])]}
            case "combinator":
                return self._pick([{"not": first}, *({key: [first, second]} for key in ("allOf", "anyOf", "oneOf"))])
            case "default":
                return {"default": self.value(schema)}
            case "structure" if "properties" in schema:
                return {EMBEDDED: True}
            case "structure" if kind != "object":
                return self._pick([{"nullable": True}, {LIST_TYPE: "set"} if kind == "array" else {"type": "string"}])
        return first

    def _misspelled(self, text: str, insertions: list[str]) -> str:
        at = self.rng.randint(0, len(text))
        return text[:at] + self.rng.choice(insertions) + text[at + self.rng.randint(0, 1) :]

    def _pick(self, choices: list[Json]) -> Json:
        return clone(self.rng.choice(choices))
