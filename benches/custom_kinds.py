"""Generates CRDs, and writes an object of any CRD, which makes a server compile its schema."""

import re
import time
from http import HTTPStatus
from typing import Any

from testbed import Client, Request, Response

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
OBJECT_NAME = "example"
ESTABLISHED_SECONDS = 60
FORMATS = {"date-time": "2025-01-01T00:00:00Z", "date": "2025-01-01", "duration": "1s", "byte": "YQ=="}
DNS_NAME = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"


def definition(group: str, spec_schema: Any) -> dict[str, Any]:
    schema = {"type": "object", "required": ["spec"], "properties": {"spec": spec_schema}}
    return {
        "metadata": {"name": f"apps.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": "apps", "kind": "App"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        },
    }


def fields(count: int, each: Any) -> dict[str, Any]:
    return {"type": "object", "required": ["field0"], "properties": {f"field{n}": each for n in range(count)}}


def schema_with_rules(word: str, parts: int) -> dict[str, Any]:
    """One pattern and one rule contain the word, so that a server cannot share all of them between CRDs."""
    part = fields(4, {"type": "string", "maxLength": 253, "pattern": DNS_NAME})
    part["properties"]["field0"] = {"type": "string", "maxLength": 63, "pattern": f"^({word}/)?[a-z][-a-z0-9]*$"}
    part["x-kubernetes-validations"] = [
        {"rule": "!has(self.field1) || self.field1.startsWith(self.field0)"},
        {"rule": f"self.field0 != '{word}'"},
    ]
    return fields(parts, part)


def main_version(crd: Any) -> Any:
    return max(crd["spec"]["versions"], key=lambda version: (version["served"], version["storage"]))


def api_version(crd: Any) -> str:
    return f"{crd['spec']['group']}/{main_version(crd)['name']}"


def collection(crd: Any) -> str:
    namespace = "/namespaces/default" if crd["spec"]["scope"] == "Namespaced" else ""
    return f"/apis/{api_version(crd)}{namespace}/{crd['spec']['names']['plural']}"


def example_value(schema: Any, optional: set[str]) -> Any:
    """Has the required fields, and those with a name in `optional`. It may violate patterns and rules."""
    if "default" in schema:
        return schema["default"]
    if "enum" in schema:
        return schema["enum"][0]

    match schema.get("type"):
        case "object":
            names = optional.union(schema.get("required", []))
            properties = schema.get("properties", {})
            return {name: example_value(field, optional) for name, field in properties.items() if name in names}
        case "array":
            return [example_value(schema["items"], optional)] * schema.get("minItems", 0)
        case "string":
            return FORMATS.get(schema.get("format"), "a" * schema.get("minLength", 1))
        case "boolean":
            return False
        case _:
            return schema.get("minimum", 1)


def example_object(crd: Any, optional: set[str]) -> Any:
    content = example_value(main_version(crd)["schema"]["openAPIV3Schema"], optional)
    kind = crd["spec"]["names"]["kind"]
    return content | {"apiVersion": api_version(crd), "kind": kind, "metadata": {"name": OBJECT_NAME}}


def create_when_established(client: Client, crd: Any, content: Any) -> Response:
    request = Request("POST", collection(crd), content)
    deadline = time.monotonic() + ESTABLISHED_SECONDS
    while True:
        response = client.send(request)
        is_early = response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.TOO_MANY_REQUESTS)
        if not is_early or time.monotonic() > deadline:
            return response
        time.sleep(0.02)


def create_example(client: Client, crd: Any) -> Response:
    """The status is 422 if no valid object was found."""
    response = create_when_established(client, crd, example_object(crd, set()))
    if response.status != HTTPStatus.UNPROCESSABLE_ENTITY:
        return response

    # Crossplane requires fields with CEL rules, whose messages name them.
    mentioned = set(re.findall(r"\w+", response.json["message"]))
    return create_when_established(client, crd, example_object(crd, mentioned))
