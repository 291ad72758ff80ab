"""The formats of a list, and how to find the objects' names and resource versions in each."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from ..support.testbed import JSON

# The lines between them are at least as deep, which excludes references to other objects.
YAML_ITEM = re.compile(r'^    name: (\S+)\n(?:    .*\n)*?    resourceVersion: "(\d+)"$', re.MULTILINE)
YAML_CONTINUE = re.compile(r'^  continue: "?([^"\s]*)', re.MULTILINE)
YAML_REVISION = re.compile(r'^  resourceVersion: "(\d+)"', re.MULTILINE)
PROTOBUF_MAGIC = b"k8s\0"


class Item(NamedTuple):
    name: str
    revision: int


class Page(NamedTuple):
    items: list[Item]
    revision: int
    continue_token: str


def page_of(metadata: Any, objects: Iterable[Any]) -> Page:
    items = [Item(each["metadata"]["name"], int(each["metadata"]["resourceVersion"])) for each in objects]
    return Page(items, int(metadata["resourceVersion"]), metadata.get("continue", ""))


def parse_json(body: bytes) -> Page:
    content = json.loads(body)
    return page_of(content["metadata"], content["items"] or [])


def parse_table(body: bytes) -> Page:
    content = json.loads(body)
    return page_of(content["metadata"], (row["object"] for row in content["rows"] or []))


def parse_yaml(body: bytes) -> Page:
    """Relies on the server's layout, because the standard library has no parser."""
    text = body.decode()
    items = [Item(name, int(revision)) for name, revision in YAML_ITEM.findall(text)]
    metadata = text[text.rindex("\nmetadata:") :]
    return Page(items, int(YAML_REVISION.findall(metadata)[0]), "".join(YAML_CONTINUE.findall(metadata)))


def parse_protobuf(body: bytes) -> Page:
    """The field numbers are those of `runtime.Unknown`, of any list, and of `ListMeta` and `ObjectMeta`."""
    envelope = memoryview(body)[len(PROTOBUF_MAGIC) :]
    content = field(envelope, 2)
    objects = (field(value, 1) for number, value in fields(content) if number == 2)
    items = [Item(text(metadata, 1), int(text(metadata, 6))) for metadata in objects]

    metadata = field(content, 1)
    return Page(items, int(text(metadata, 2)), text(metadata, 3))


def text(message: memoryview, number: int) -> str:
    return str(field(message, number), "utf-8")


def field(message: memoryview, wanted: int) -> memoryview:
    return next((value for number, value in fields(message) if number == wanted), message[:0])


def fields(message: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Yields the length-delimited fields. All others in these messages are varints."""
    position = 0
    while position < len(message):
        tag, position = varint(message, position)
        value, position = varint(message, position)
        if tag & 7 == 2:
            yield tag >> 3, message[position : position + value]
            position += value


def varint(message: memoryview, position: int) -> tuple[int, int]:
    """Also returns the position after it."""
    value = shift = 0
    while True:
        byte = message[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7


class Format(NamedTuple):
    name: str
    accept: str
    parse: Callable[[bytes], Page]
    is_pretty: bool = False


COMPACT_JSON = Format("JSON", JSON, parse_json)
PROTOBUF = Format("protobuf", "application/vnd.kubernetes.protobuf", parse_protobuf)
FORMATS = [
    COMPACT_JSON,
    PROTOBUF,
    Format("pretty JSON", JSON, parse_json, is_pretty=True),
    Format("YAML", "application/yaml", parse_yaml),
    Format("a table", f"{JSON};as=Table;g=meta.k8s.io;v=v1", parse_table),
    Format("metadata", f"{JSON};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", parse_json),
]
