"""A server's OpenAPI documents: its resources, and the schema of each part of an object."""

from collections.abc import Iterator
from dataclasses import dataclass

from ..support.testbed import SetupError
from .documents import Json, Path, members
from .server import Server

# The path, value and schema of a part of an object.
Part = tuple[Path, Json, Json]


@dataclass(frozen=True)
class Resource:
    api_version: str
    kind: str
    collection: str  # It contains `{namespace}` if the kind is namespaced.
    schema: Json
    subresources: list[str]  # Those that accept PUT, except for the proxies.
    stored: bool  # False for reviews.


class Schemas:
    def __init__(self, documents: list[Json]) -> None:
        self.types = {name: each for doc in documents for name, each in doc["components"].get("schemas", {}).items()}
        self.resources = {(r.api_version, r.kind): r for doc in documents for r in self._resources(doc["paths"])}

    @staticmethod
    def read(server: Server) -> "Schemas":
        index = server.get("/openapi/v3")
        if not index.ok:
            raise SetupError(f"{server.url} responds {index.status} to a request for its OpenAPI documents")
        paths = [p for p in sorted(index.json["paths"]) if p == "api/v1" or p.startswith("apis/") and p.count("/") == 2]
        responses = (server.get("/openapi/v3/" + path) for path in paths)
        # The index can still name the group of a deleted CRD.
        return Schemas([response.json for response in responses if response.ok])

    def resolve(self, schema: Json, name: str) -> Json:
        """Follows a reference, and adds an `id`: the name of the type, or `name` if the type has none."""
        if reference := schema.get("$ref") or (schema.get("allOf") or [{}])[0].get("$ref"):
            name = reference.rpartition("/")[2]
            schema = self.types[name] | schema
        return {**schema, "id": name, "children": {}}

    def child(self, schema: Json, key: str | int) -> Json:
        """Returns the schema of a member or item. That of an unknown part has no type."""
        cache = schema.get("children", {})
        if key not in cache:
            cache[key] = self._child(schema, key)
        return cache[key]

    def walk(self, value: Json, schema: Json, path: Path) -> list[Part]:
        """Returns every part of a value, except those inside managedFields."""
        parts = [(path, value, schema)]
        if isinstance(value, (dict, list)) and path[-1:] != ["managedFields"]:
            for key, member in members(value):
                parts += self.walk(member, self.child(schema, key), [*path, key])
        return parts

    def _child(self, schema: Json, key: str | int) -> Json:
        name = schema.get("id", "")
        if isinstance(key, int):
            return self.resolve({"description": schema.get("description", ""), **schema.get("items", {})}, name + "[]")
        if key in schema.get("properties", {}):
            return self.resolve(schema["properties"][key], f"{name}.{key}")
        values = schema.get("additionalProperties")
        return self.resolve(values if isinstance(values, dict) else {}, name + "{}")

    def _resources(self, paths: Json) -> Iterator[Resource]:
        for path, operations in sorted(paths.items()):
            gvk = operations.get("post", {}).get("x-kubernetes-group-version-kind")
            if "{name}" in path or not gvk:
                continue
            item = path + "/{name}"
            body = next(iter(operations["post"]["requestBody"]["content"].values()))["schema"]
            writable = (p for p in sorted(paths) if p.startswith(item + "/") and "put" in paths[p])
            subresources = [p.rpartition("/")[2] for p in writable if "/proxy" not in p]
            api_version = f"{gvk['group']}/{gvk['version']}".lstrip("/")
            yield Resource(api_version, gvk["kind"], path, self.resolve(body, ""), subresources, item in paths)
