"""Generated CRD schemas with generated objects. Each schema then gets stricter while its objects stay stored."""

from collections.abc import Iterator
from random import Random

from ...support.testbed import APPLY, MERGE_PATCH, Request
from ..documents import Json, compact, dig
from ..pair import Exchange, Pair
from ..suite import Suite
from ._structural import Generator

GROUP = "schemas.example.com"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SHAPES = f"/apis/{GROUP}/v1/shapes"
NAMES = ["a", "b", "c"]


def _crd(kind: str, properties: Json) -> Json:
    plural, schema = kind.lower() + "s", {"openAPIV3Schema": {"type": "object", "properties": properties}}
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": schema}
    spec = {"group": GROUP, "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version]}
    return {"metadata": {"name": f"{plural}.{GROUP}"}, "spec": spec}


def _shape(name: str, fields: Json) -> Json:
    return {"apiVersion": f"{GROUP}/v1", "kind": "Shape", "metadata": {"name": name}} | fields


class GeneratedSchemas(Suite):
    def __init__(self, pair: Pair) -> None:
        """All cases share one CRD, because kube-apiserver delays the creates that follow a new one."""
        super().__init__(pair)
        pair.prepare(Request("POST", CRDS, _crd("Shape", {})))

    def case(self, rng: Random) -> Iterator[Exchange]:
        generator = Generator(rng)
        schema = generator.object_schema()
        stored: list[str] = []
        try:
            for _ in range(3):
                self._install(schema)
                for _ in range(10):
                    name = rng.choice(NAMES)
                    yield (exchange := self.pair.send(self._request(generator, schema, name, name in stored)))
                    if exchange.diverged:
                        return
                    if exchange.reference.ok:
                        stored.append(name)
                for _ in range(2):
                    yield self._propose(generator.damaged(schema))
                    yield (exchange := self._propose(stricter := generator.stricter(schema)))
                    if exchange.reference.ok and exchange.candidate.ok:
                        schema = stricter
        finally:
            self.pair.prepare(Request("DELETE", SHAPES))

    def close(self) -> None:
        self.pair.prepare(Request("DELETE", f"{CRDS}/shapes.{GROUP}"))

    def _propose(self, schema: Json) -> Exchange:
        return self.pair.send(Request("POST", CRDS + "?dryRun=All", _crd("Draft", {"spec": schema})))

    def _install(self, schema: Json) -> None:
        """Gives the spec and the status a schema. A default in another field shows when it is in force."""
        part, mark = {key: value for key, value in schema.items() if key != "default"}, compact(schema)
        probe = {"type": "object", "properties": {"mark": {"type": "string", "default": mark}}}
        crd = _crd("Shape", {"spec": part, "status": part, "probe": probe})
        self.pair.prepare(Request("PATCH", f"{CRDS}/shapes.{GROUP}", crd, MERGE_PATCH))
        request = Request("POST", SHAPES + "?dryRun=All", _shape("probe", {"probe": {}}))
        self.pair.wait_until(
            "the schema is in force", lambda server: dig(server.send(request).json, ["probe", "mark"]) == mark
        )

    @staticmethod
    def _request(generator: Generator, schema: Json, name: str, exists: bool) -> Request:
        rng, path = generator.rng, f"{SHAPES}/{name}"
        if not exists:
            return Request("POST", SHAPES, _shape(name, {"spec": generator.value(schema)}))
        part, target = rng.choice([("spec", path), ("spec", path), ("status", path + "/status")])
        field, child = rng.choice(list(schema["properties"].items()))
        match rng.choice(["get", "label", "apply", "field", "field", "field"]):
            case "get":
                return Request("GET", path)
            case "label":
                return Request("PATCH", path, {"metadata": {"labels": {"a": rng.choice(NAMES)}}}, MERGE_PATCH)
            case "apply":
                body = _shape(name, {part: generator.value(schema)})
                return Request("PATCH", target + "?fieldManager=applier&force=true", body, APPLY)
        return Request("PATCH", target, {part: {field: generator.value(child)}}, MERGE_PATCH)


SUITE = GeneratedSchemas
