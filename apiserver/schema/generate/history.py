#!/usr/bin/env python3
"""Merges one release's types, as catalog.py writes them, into ../catalog/types.tsv, which holds every release.

The releases are the columns of gates.tsv. A span of them is `1.37-` (since), `-1.36` (until) or `1.37-1.38`. The merged
table adds to the notation of catalog.py:

    T ... in=span, N ... in=span     a type that not every release has
    F ... in=span                    a field that not every release of its type has
    value@span                       likewise, a kind, an enum value, or the flag of an atomic struct
    E ... in=span                    how the field on the line before was declared in earlier releases

A field keeps its gates (`gt=`) only if some release can turn them off. field_gates.tsv corrects upstream's markers.
Run as a program, it rewrites the table after an edit of that file or the removal of a release's column.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import TypeVar

from gates import FIXED_COLUMNS, TABLE, minor

HERE = Path(__file__).resolve().parent
TYPES = HERE.parent / "catalog/types.tsv"
SEPARATORS = {"T": ";", "N": "|"}


@dataclass
class Type:
    """A type of one release. It refers to other types as `#(definition)`."""

    head: list[str]
    # Kinds or enum values.
    listed: list[str]
    # The cells after the name, without the gates.
    fields: dict[str, list[str]]
    gates: dict[str, str]


Types = dict[str, Type]
Item = TypeVar("Item")


def covers(span: str, release: str) -> bool:
    first, _, last = span.partition("-")
    return minor(first or release) <= minor(release) <= minor(last or release)


def span(releases: list[str], among: list[str]) -> str:
    """The empty string if the releases are all of `among`."""
    first, last = ("" if releases[end] == among[end] else releases[end] for end in (0, -1))
    return f"{first}-{last}" if first or last else ""


def take(cells: list[str], key: str) -> str:
    """Removes the cell `key=value`, and returns the value."""
    found = next((cell for cell in cells if cell.startswith(f"{key}=")), "")
    if found:
        cells.remove(found)
    return found.removeprefix(f"{key}=")


def cell(key: str, value: str) -> list[str]:
    return [f"{key}={value}"] if value else []


def type_names(table: str) -> list[str]:
    return [line.split("\t")[1] for line in table.splitlines() if line[0] in SEPARATORS]


def read(table: str, release: str) -> Types:
    """The types that a table has for one release."""
    names = type_names(table)
    types: Types = {}
    for line in re.sub(r"#(\d+)", lambda position: f"#({names[int(position[1])]})", table).splitlines():
        tag, name, *cells = line.split("\t")
        is_present = covers(take(cells, "in"), release)
        if tag in SEPARATORS:
            items = [item.partition("@") for item in cells.pop().split(SEPARATORS[tag]) if item]
            if tag == "T":
                flag, _, of = cells[-1].partition("@")
                cells[-1] = flag if covers(of, release) else ""
            current = Type([tag, name, *cells], [item for item, _, of in items if covers(of, release)], {}, {})
            if is_present:
                types[name] = current
        elif is_present:
            current.gates.setdefault(name, take(cells, "gt"))
            current.fields[name] = cells
    return types


def union(orders: list[list[Item]]) -> list[Item]:
    """The items of all lists, in an order that agrees with each. The last list wins where they disagree."""
    merged = list(orders[-1])
    for order in reversed(orders[:-1]):
        for at, item in enumerate(order):
            if item not in merged:
                merged.insert(merged.index(order[at - 1]) + 1 if at else 0, item)
    return merged


def field_lines(name: str, versions: dict[str, Type], gates: str) -> list[list[str]]:
    among = list(versions)
    having = [release for release in among if name in versions[release].fields]
    forms = [(cells, list(same)) for cells, same in groupby(having, lambda release: versions[release].fields[name])]
    lines = [["F", name, *forms[-1][0], *cell("gt", gates), *cell("in", span(having, among))]]
    return lines + [["E", name, *cells, *cell("in", span(same, among))] for cells, same in reversed(forms[:-1])]


def type_lines(
    versions: dict[str, Type], releases: list[str], gates_of: Callable[[str, str, str], str]
) -> list[list[str]]:
    among, head = list(versions), list(versions.values())[-1].head
    atomic = [release for release in among if head[0] == "T" and versions[release].head[-1] == "a"]
    if atomic and atomic != among:
        head = [*head[:-1], f"a@{span(atomic, among)}"]
    listed = []
    for item in union([version.listed for version in versions.values()]):
        of = span([release for release in among if item in versions[release].listed], among)
        listed.append(f"{item}@{of}" if of else item)
    lines = [[*head, SEPARATORS[head[0]].join(listed), *cell("in", span(among, releases))]]
    for name in union([list(version.fields) for version in versions.values()]):
        marked = [gates for version in versions.values() if (gates := version.gates.get(name))]
        lines += field_lines(name, versions, gates_of(head[1], name, marked[-1] if marked else ""))
    return lines


def write(releases: dict[str, Types], order: list[str], gates_of: Callable[[str, str, str], str]) -> str:
    # Types keep their `order` and new ones go last, so that few references change.
    present = dict.fromkeys(name for types in releases.values() for name in types)
    names = [name for name in dict.fromkeys([*order, *present]) if name in present]
    lines = []
    for name in names:
        versions = {release: types[name] for release, types in releases.items() if name in types}
        lines += type_lines(versions, list(releases), gates_of)
    positions = {name: position for position, name in enumerate(names)}
    text = "".join("\t".join(line) + "\n" for line in lines)
    return re.sub(r"#\((.*?)\)", lambda reference: f"#{positions[reference[1]]}", text)


def rows(path: Path) -> list[list[str]]:
    return [line.split("\t") for line in path.read_text().splitlines() if line and not line.startswith("#")]


def supported() -> list[str]:
    return [f"1.{minor(column)}" for column in rows(TABLE)[0][len(FIXED_COLUMNS) :]]


def merge(table: str, added: dict[str, str]) -> str:
    """Returns `table` with the tables of single releases in `added`, each of which replaces what it had of that release."""
    switchable = {
        gate
        for gate, support, _, *specs in rows(TABLE)
        if support != "always on" and any(spec != "-" and "on locked" not in spec for spec in specs)
    }
    corrections = {field: gates for field, gates in rows(HERE / "field_gates.tsv")}

    def gates_of(definition: str, field: str, marked: str) -> str:
        *_, group, _, name = definition.split(".")
        gates = corrections.get(f"{group}.{name}.{field}", marked)
        return ",".join(gate for gate in gates.split(",") if gate in switchable)

    releases = {release: read(added.get(release, table), release) for release in supported()}
    return write(releases, type_names(table), gates_of)


def main() -> None:
    TYPES.write_text(merge(TYPES.read_text(), {}))


if __name__ == "__main__":
    main()
