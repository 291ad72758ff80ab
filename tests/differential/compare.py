"""Tells in which aspects two responses differ, and names the kind of a difference."""

import re
from collections.abc import Iterator

from .documents import Json, dig, members
from .masks import mask, normalize
from .server import Response

# The most serious comes first.
ASPECTS = ["status", "causes", "object", "table", "protobuf", "message", "warnings", "order"]

# The differences in each aspect that was compared.
Differences = dict[str, list[str]]


def compare(reference: Response, candidate: Response) -> Differences:
    want, got = normalize(reference.body), normalize(candidate.body)
    if reference.status != candidate.status:
        return {"status": [f"{reference.status} but {candidate.status}: {_messages(got if reference.ok else want)[0]}"]}
    found = {"status": [], "warnings": _unmatched(_warnings(reference), _warnings(candidate))}
    if not reference.ok:
        return found | _compare_rejections(want, got)
    aspect = want["kind"].lower() if want.get("kind") in ("Table", "protobuf") else "object"
    found[aspect] = list(_unequal(want, got)) or list(_unequal(reference.changed, candidate.changed, "changed"))
    return found


def worst_aspect(found: Differences) -> str:
    """Returns an empty string if nothing differs."""
    return next((aspect for aspect in ASPECTS if found.get(aspect)), "")


def group(found: Differences) -> str:
    """Names the most serious difference, without its values and positions. The name is empty if nothing differs."""
    aspect = worst_aspect(found)
    if not aspect:
        return ""
    line = found[aspect][0].partition("\n")[0]
    if line.startswith("/"):
        line = ("managedFields " if "/managedFields" in line else "") + "/".join(line.split("/")[-3:])
        line = re.sub(r"\w+ (Apply|Update) \S+ ", r"\1 ", line)
    line = re.sub(r"\[[^\]]*\]", "", line)
    line = re.sub(r'"(\\.|[^"\\])*"|\{.*\}|\(\S*/.*?\)', "_", line)
    line = re.sub(r"(?:\w+\.)+(\w+\.\w+)", r"\1", line)
    if aspect != "protobuf":  # There the numbers are the path. Status codes stay too.
        line = re.sub(r"(^\d+ but \d+)|(?<![a-z0-9])-?\d+", lambda match: match[1] or "N", line)
    return f"{aspect}: {line}"[:130]


def _compare_rejections(want: Json, got: Json) -> Differences:
    found = {
        "causes": _unmatched(_reasons(want), _reasons(got)),
        "message": _unmatched(_messages(want), _messages(got)),
    }
    if not any(found.values()):
        found["order"] = []
        found["message" if _causes(want) == _causes(got) else "order"] = list(_unequal(want, got))
    return found


def _causes(status: Json) -> list[Json]:
    return dig(status, ["details", "causes"]) or []


def _reasons(status: Json) -> list[str]:
    reasons = {f"{cause.get('field')} {cause.get('reason')}" for cause in _causes(status)}
    return sorted({*reasons, str(status.get("reason"))})


def _messages(status: Json) -> list[str]:
    return [f"{cause.get('field')}: {cause.get('message')}" for cause in _causes(status)] or [status.get("message", "")]


def _warnings(response: Response) -> list[str]:
    texts = (header.removeprefix('299 - "').removesuffix('"') for header in response.warnings)
    return [mask(text.replace('\\"', '"')) for text in texts]


def _unmatched(want: list[str], got: list[str]) -> list[str]:
    sides = (("reference", want, got), ("candidate", got, want))
    return [f"only {side}: {text}" for side, own, other in sides for text in own if own.count(text) > other.count(text)]


def _unequal(want: Json, got: Json, path: str = "") -> Iterator[str]:
    if want == got:
        return
    if type(want) is type(got) is dict or (type(want) is type(got) is list and len(want) == len(got)):
        left, right = dict(members(want)), dict(members(got))
        for key in sorted({*left, *right}):
            yield from _unequal(left.get(key, ...), right.get(key, ...), f"{path}/{key}")
    else:
        shown = ["(absent)" if value is ... else f"{value!r:.900}" for value in (want, got)]
        yield f"{path}\n  reference: {shown[0]}\n  candidate: {shown[1]}"
