#!/usr/bin/env python3
"""Writes the rules of upstream's declarative validation tags to ../../kinds/src/declarative/rules.tsv.

A line has a definition, a field and its rules, separated by tabs. A rule is a tag without `+k8s:`, except for these:

    Gate?rule, !Gate?rule   the rule applies while the gate is on, or off
    each:rule               it applies to each item of a list
    enum=A|B                the values of the field's type
    key=a,b                 these fields identify an item, also across an update
    unique=a,b, unique      items differ in these fields, or as a whole

Tags that are marked as alpha or beta repeat rules that are written by hand, and are left out. The lines of a type are
replaced, so the newest release that has the type must be read last.
"""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import catalog

HERE = Path(__file__).resolve().parent
OUT = HERE.parents[1] / "kinds/src/declarative/rules.tsv"
CONDITIONAL = re.compile(r'if(Enabled|Disabled)\("?(\w+)"?\)=\+k8s:(.*)')
# The keys of a list are joined by `list_rules`. Custom rules are written by hand.
SKIPPED = re.compile(
    r"alpha\(|beta\(|listType|listMapKey|unique|customValidation|customUnique|opaqueType|conversion-gen|deprecated"
)


def tags_of(markers: dict[str, list[str]]) -> list[str]:
    tags = (f"{key}={value}" if value else key for key, values in markers.items() for value in values)
    return [tag.removeprefix("k8s:").partition(" #")[0].strip() for tag in tags if tag.startswith("k8s:")]


def rule_of(tag: str) -> str:
    if conditional := CONDITIONAL.fullmatch(tag):
        return f"{'!' if conditional[1] == 'Disabled' else ''}{conditional[2]}?{rule_of(conditional[3])}"
    return tag.replace("eachVal=+k8s:", "each:")


def list_rules(tags: list[str]) -> Iterator[str]:
    keys = ",".join(tag.removeprefix("listMapKey=") for tag in tags if tag.startswith("listMapKey="))
    if "listType=map" in tags:
        yield f"key={keys}"
    if "customUnique" not in tags and {"listType=map", "unique=map", "listType=set", "unique=set"} & set(tags):
        yield f"unique={keys}" if keys else "unique"


def type_rules(types: Any, owner: Any, go_type: str) -> Iterator[str]:
    name = go_type.lstrip("*[]")
    if name in catalog.BUILTIN or name.startswith("map["):
        return
    declared = types.lookup(owner, name)
    if "k8s:enum" in declared.markers:
        yield f"{'each:' if go_type.startswith('[') else ''}enum={'|'.join(sorted(types.constants(declared)))}"


def lines_of(types: Any, declared: Any) -> Iterator[str]:
    for owner, field, _ in types.flatten(declared):
        tags = tags_of(field.markers)
        own = (rule_of(tag) for tag in tags if not SKIPPED.match(tag))
        rules = [*own, *list_rules(tags), *type_rules(types, owner, field.go_type)]
        if rules:
            yield "\t".join([types.definition(declared), field.tags["json"].partition(",")[0], *rules]) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--go", type=Path, required=True, help="holds the Go modules, as for catalog.py")
    root = parser.parse_args().go
    rows = [line.split("\t") for line in (HERE.parent / "catalog/types.tsv").read_text().splitlines()]
    lines: dict[str, list[str]] = {row[1]: [] for row in rows if row[0] == "T" and row[1].startswith("io.k8s.api.")}
    for line in OUT.read_text().splitlines(keepends=True):
        lines.get(line.partition("\t")[0], []).append(line)
    types: Any = catalog.Catalog(str(root), {})
    for definition in lines:
        *path, name = definition.removeprefix("io.k8s.").split(".")
        declared = types.package("/".join(path)).types.get(name) if root.joinpath(*path).is_dir() else None
        if declared and declared.fields is not None:
            lines[definition] = list(lines_of(types, declared))
    OUT.write_text("".join(line for definition in sorted(lines) for line in lines[definition]))


if __name__ == "__main__":
    main()
