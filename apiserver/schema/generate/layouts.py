#!/usr/bin/env python3
"""Compares ../../kinds/src/internal/types.txt with the internal Go types of a release, whose JSON some errors show.

That table is edited by hand, because Go's declarations do not say which field of the API an internal one holds.
"""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path

from history import covers

TABLE = Path(__file__).resolve().parents[2] / "kinds/src/internal/types.txt"
# Relative to the repository kubernetes/kubernetes. Each has a directory for each API group.
SOURCES = ["pkg/apis", "staging/src/k8s.io/apiextensions-apiserver/pkg/apis"]
STRUCT = re.compile(r"^type (\w+) struct \{$(.*?)^\}", re.MULTILINE | re.DOTALL)
METADATA = "ObjectMeta"

# The fields of a struct in order. `*` precedes the name of a pointer or of bytes, and `...` that of an embedded struct.
Fields = list[str]


def flatten(fields: Fields, structs: dict[str, Fields]) -> Iterator[str]:
    for field in fields:
        embedded = field.removeprefix("...")
        if embedded == "TypeMeta":  # Conversion clears it.
            continue
        if embedded != field and embedded != METADATA:
            yield from flatten(structs.get(embedded, [embedded]), structs)
        else:
            yield field


def go_field(line: str) -> str:
    name, *rest = line.split()
    if not rest or rest[0].startswith("`"):
        return "..." + name.rpartition(".")[2]
    return f"*{name}" if rest[0].startswith(("*", "[]byte")) else name


def declared(checkout: Path) -> Iterator[tuple[str, Fields]]:
    """The name and the fields of each internal struct. Several groups may use a name."""
    for package in (package for source in SOURCES for package in sorted((checkout / source).iterdir())):
        text = re.sub(r"\s*//.*", "", "\n".join(path.read_text() for path in sorted(package.glob("types*.go"))))
        structs = {
            name: [go_field(line) for line in body.splitlines() if line.strip()] for name, body in STRUCT.findall(text)
        }
        yield from ((name, list(flatten(fields, structs))) for name, fields in structs.items())


def table_field(entry: str) -> str:
    name, _, kind = entry.partition(" ")
    if name == "@metadata":
        return f"...{METADATA}"
    return ("*" if kind.startswith("*") else "") + name.partition("=")[0]


def listed(release: str) -> dict[str, Fields]:
    """The structs of the table, as they are in a release."""
    text = re.sub(r"^#.*", "", TABLE.read_text(), flags=re.MULTILINE).replace("\n ", " ")
    structs = {}
    for name, entries in re.findall(r"^(\w+): (.*)", text, re.MULTILINE):
        spans = [entry.partition(" in=") for entry in entries.split(", ")]
        structs[name] = [table_field(entry) for entry, _, span in spans if covers(span, release)]
    return {name: list(flatten(fields, structs)) for name, fields in structs.items()}


def differences(checkout: Path, release: str) -> Iterator[str]:
    """Describes each struct that the table has in another form than the release, with Go's fields."""
    structs = list(declared(checkout))
    for name, fields in listed(release).items():
        namesakes = [go_fields for go_name, go_fields in structs if go_name == name]
        # The types of apimachinery are shown with their JSON names, and a release may lack a struct.
        has_go_names = any(not field[0].islower() for field in fields)
        if namesakes and has_go_names and fields not in namesakes:
            yield f"{name}: " + " | ".join(", ".join(go_fields) for go_fields in namesakes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="such as 1.37")
    parser.add_argument("kubernetes", type=Path, help="a checkout of that release")
    options = parser.parse_args()
    print(*differences(options.kubernetes, options.release), sep="\n")


if __name__ == "__main__":
    main()
