#!/usr/bin/env python3
"""Writes a release's part of ../catalog/columns.json: the field descriptions that its table columns show.

Only those that differ from the type's newest version in descriptions.json are kept. Before 1.36, many columns show the
description of a beta version that is no longer served, so they are read from the Go module k8s.io/api.
"""

import argparse
import json
import re
from collections.abc import Iterator
from pathlib import Path

import descriptions

TABLE = Path(__file__).resolve().parent.parent / "catalog/columns.json"
PRINTERS = "pkg/printers/internalversion"
# The tables of these types have their own texts.
LITERAL = ("CertificateSigningRequest", "ClusterRoleBinding", "RoleBinding")


def shown(checkout: Path) -> Iterator[tuple[str, str, str]]:
    """The type, field and description of each column that refers to a field."""
    printers = (checkout / PRINTERS / "printers.go").read_text().replace("Event{}.InvolvedObject", "ObjectReference{}")
    packages = dict(re.findall(r'^\t(\w+) "(k8s\.io/api/.+)"$', printers, re.MULTILINE))
    for alias, name, field in re.findall(r'(\w+)\.(\w+)\{\}\.SwaggerDoc\(\)\["(\w+)"\]', printers):
        if alias in packages and not name.startswith(LITERAL):
            source = (checkout / "staging/src" / packages[alias] / "types_swagger_doc_generated.go").read_text()
            entries = source.partition(f"var map_{name} = ")[2].partition("\n}")[0]
            if text := re.search(rf'^\t"{field}": +(".*"),$', entries, re.MULTILINE):
                yield name, field, json.loads(text[1])


def maturity(definition: str) -> tuple[bool, str]:
    """Sorts the versions of a type from alpha to stable."""
    version = definition.split(".")[-2]
    return version[1:].isdigit(), version


def update(checkout: Path, release: str) -> None:
    texts = descriptions.of_release(release)
    # The table of Events has the descriptions of the core group.
    definitions = sorted((definition for definition in texts if ".events." not in definition), key=maturity)
    described = {definition.rpartition(".")[2]: texts[definition] for definition in definitions}
    table = json.loads(TABLE.read_text())
    table[release] = {
        f"{name}.{field}": text
        for name, field, text in shown(checkout)
        if described.get(name, {}).get(field, text) != text
    }
    TABLE.write_text(json.dumps(table, indent=2, sort_keys=True) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="such as 1.34")
    parser.add_argument("kubernetes", type=Path, help="a checkout of that release")
    options = parser.parse_args()
    update(options.kubernetes, options.release)


if __name__ == "__main__":
    main()
