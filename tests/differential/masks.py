"""Removes from a response what two correct servers need not agree on: identifiers, clocks and allocations."""

import json
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from .documents import Json

DAY_SECONDS = 86400
DAYS = "|".join(time.strftime("%F", time.gmtime(time.time() + days * DAY_SECONDS)) for days in (-1, 0, 1))
# Where a pattern starts with a literal and then looks behind, that is because `re` searches for literals much faster.
MASKS = [
    (re.compile(pattern), replacement)
    for pattern, replacement in [
        (r"[0-9a-f][0-9a-f]{7}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID"),
        (rf"(?:{DAYS})[T ]\d\d:\d\d:\d\d(\.\d+)?", "NOW"),
        (r'(esourceVersion\\*"?: ?\\*"?)[1-9]\d+', r"\g<1>1"),
        (r"10(?<!\w10)\.0\.\d+\.\d+\b", "10.0.0.0"),  # Cluster IPs.
        (r"3(?<!\w3)[0-2]\d{3}\b", "30000"),  # Node ports.
        (r"0x(?<!\w0x)[0-9a-f]{9,12}\b", "POINTER"),
        (r"selfType\d+", "selfType"),  # The name of a CEL type, which ends in the nanoseconds of the clock.
        (r'(in scheme \\*")k8s.io/kubernetes/', r"\1"),  # Depends on how kube-apiserver was built.
    ]
]
AGE = re.compile(r"\b(\d+m)?\d+[sm]\b")
PRINTABLE = re.compile(rb"[ -~]*")
PROTOBUF_MAGIC = b"k8s\0"
VARINT, LENGTH_DELIMITED = 0, 2
# Field numbers in ObjectMeta.
RESOURCE_VERSION, MANAGED_FIELDS = 6, 17


@dataclass(frozen=True, repr=False)
class Number:
    """A number as it was written, so that 1 differs from 1.0 and from true."""

    text: str

    def __repr__(self) -> str:
        return self.text


def mask(text: str) -> str:
    for pattern, replacement in MASKS:
        text = pattern.sub(replacement, text)
    return text


def normalize(body: bytes) -> Json:
    """Decodes and masks a body. One that is neither protobuf nor a JSON object becomes a message."""
    if body.startswith(PROTOBUF_MAGIC):
        return {"kind": "protobuf", "fields": _protobuf(body.removeprefix(PROTOBUF_MAGIC))}
    text = mask(body.decode(errors="replace"))
    if text.startswith('{"kind":"Table"'):
        text = AGE.sub("AGE", text)
    try:
        value = json.loads(text, parse_int=Number, parse_float=Number, object_hook=_key_managed_fields)
    except ValueError:
        value = None
    return value if isinstance(value, dict) else {"message": text}


def _key_managed_fields(metadata: Json) -> Json:
    """Turns managedFields into a map, because the order of its entries depends on the second of each write."""
    entries = metadata.get("managedFields")
    if entries and isinstance(entries, list) and all(isinstance(entry, dict) for entry in entries):
        keys = ("manager", "operation", "apiVersion", "subresource")
        names = (" ".join(str(entry.get(key, "")) for key in keys).replace("/", ".") for entry in entries)
        metadata["managedFields"] = dict(zip(names, entries))
    return metadata


def _protobuf(data: bytes) -> Json:
    """Decodes a message without its schema, into lists of values by field number. Anything else becomes text."""
    fields: dict[str, list[Json]] = {}
    stream = iter(data)
    try:
        for byte in stream:
            number, wire_type = divmod(_varint(byte, stream), 8)
            fields.setdefault(str(number), []).append(_field(number, wire_type, stream))
    except (StopIteration, ValueError, RecursionError):
        return mask(data.decode(errors="replace"))
    fields.get(str(MANAGED_FIELDS), []).sort(key=repr)
    return fields


def _field(number: int, wire_type: int, stream: Iterator[int]) -> Json:
    value = _varint(next(stream), stream)
    if wire_type == VARINT:
        return "NOW" if abs(value - int(time.time())) < DAY_SECONDS else mask(str(value))
    part = bytes(islice(stream, value))
    if wire_type != LENGTH_DELIMITED or len(part) < value:
        raise ValueError("not a message")
    if number == RESOURCE_VERSION and part.isdigit():
        return "1"
    return mask(part.decode()) if PRINTABLE.fullmatch(part) else _protobuf(part)


def _varint(first: int, rest: Iterator[int]) -> int:
    return first if first < 128 else first - 128 + (_varint(next(rest), rest) << 7)
