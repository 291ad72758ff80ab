"""Edits of a document, and their translation into the three kinds of patch."""

from contextlib import suppress

from .documents import Json, Path, clone, dig, members
from .openapi import Schemas

# An operation of a JSON patch whose paths are lists.
Edit = dict[str, Json]


def edited(document: Json, edits: list[Edit]) -> Json:
    """Applies edits to a copy, and skips those that do not fit."""
    document = clone(document)
    for edit in edits:
        with suppress(LookupError, TypeError, AttributeError):
            _apply(document, edit)
    return document


def _apply(document: Json, edit: Edit) -> None:
    value = clone(dig(document, edit["from"]) if "from" in edit else edit.get("value"))
    if edit["op"] == "move":
        del dig(document, edit["from"][:-1])[edit["from"][-1]]
    parent, key = dig(document, edit["path"][:-1]), edit["path"][-1]
    if edit["op"] == "remove":
        del parent[key]
    elif isinstance(key, int) and edit["op"] != "replace":
        parent.insert(key, value)
    elif isinstance(key, int) == isinstance(parent, list):
        parent[key] = value


def json_patch(edits: list[Edit]) -> Json:
    return [edit | {key: _pointer(edit[key]) for key in ("path", "from") if key in edit} for edit in edits]


def _pointer(path: Path) -> str:
    return "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in path)


def merge_patch(old: Json, new: Json, schemas: Schemas, schema: Json) -> Json:
    """Returns a strategic merge patch like kubectl's or, with an empty schema, a JSON merge patch."""
    if not isinstance(old, dict) or not isinstance(new, dict):
        return new
    patch: Json = {key: None for key in old if key not in new}
    for key, value in members(new):
        before = old.get(key)
        if key in old and repr(before) == repr(value):  # To `==`, 1 and 1.0 and true are the same.
            continue
        child = schemas.child(schema, key)
        patch[key] = merge_patch(before, value, schemas, child)
        if "merge" in child.get("x-kubernetes-patch-strategy", "") and type(before) is type(value) is list:
            patch |= _list_patch(key, before, value, schemas, child)
    return patch


def _list_patch(field: str, old: Json, new: Json, schemas: Schemas, schema: Json) -> Json:
    key = schema.get("x-kubernetes-patch-merge-key")
    if not key:
        gone = [item for item in old if item not in new]
        return {"$deleteFromPrimitiveList/" + field: gone} if gone else {}
    if any(dig(item, [key]) is None for item in old + new):
        return {}
    known, item_schema = {repr(item[key]): item for item in old}, schemas.child(schema, 0)
    order = [{key: item[key]} for item in new]
    changed = [
        {key: item[key], **merge_patch(known.get(repr(item[key])), item, schemas, item_schema)}
        for item in new
        if item not in old
    ]
    deleted = [{key: item[key], "$patch": "delete"} for item in old if {key: item[key]} not in order]
    return {field: changed + deleted} | ({"$setElementOrder/" + field: order} if len(order) > 1 else {})
