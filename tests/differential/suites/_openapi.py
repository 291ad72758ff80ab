"""Gives the equivalent layouts of an OpenAPI document one form."""

from ..documents import Json

OPERATIONS = {"get", "put", "post", "delete", "patch", "head", "options"}


def normalize(document: Json) -> None:
    """Moves all parameters into their operations, and keys them by name."""
    document.get("info", {}).pop("version", None)
    shared = document.pop("parameters", {})
    for item in document.get("paths", {}).values():
        common = item.pop("parameters", [])
        for operation in (item[name] for name in OPERATIONS & item.keys()):
            parameters = common + operation.get("parameters", [])
            resolved = (shared[each["$ref"].rpartition("/")[2]] if "$ref" in each else each for each in parameters)
            operation["parameters"] = {parameter["name"]: parameter for parameter in resolved}


def normalize_schema(schema: Json) -> Json:
    """A reference may be wrapped in `allOf`, and the default of an item or a map's value has no effect."""
    for name in "items", "additionalProperties":
        if isinstance(schema.get(name), dict) and not schema[name].get("default"):
            schema[name].pop("default", None)
    if isinstance(schema.get("allOf"), list) and len(schema["allOf"]) == 1:
        schema |= schema.pop("allOf")[0]
    return schema
