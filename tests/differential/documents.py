"""JSON documents, and paths into them."""

import json
import pathlib
from typing import Any

Json = Any
Path = list[str | int]


def members(value: Json) -> list[tuple[Any, Json]]:
    """Returns the members of an object in the order of their keys, or the items of an array with their indexes."""
    if isinstance(value, dict):
        return sorted(value.items())
    return list(enumerate(value)) if isinstance(value, list) else []


def dig(value: Json, path: Path) -> Json:
    """Returns the part at a path, or None."""
    try:
        for key in path:
            value = value[key]
    except (LookupError, TypeError):
        return None
    return value


def compact(value: Json) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def clone(value: Json) -> Json:
    """Returns a deep copy, several times faster than `copy.deepcopy` does."""
    return json.loads(json.dumps(value))


def load(name: str) -> Json:
    """Reads a file in `data/`. One that has a document on each line becomes a list."""
    text = (pathlib.Path(__file__).parent / "data" / name).read_bytes()
    return [json.loads(line) for line in text.splitlines()] if name.endswith(".jsonl") else json.loads(text)
