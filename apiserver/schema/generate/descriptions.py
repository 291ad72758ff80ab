#!/usr/bin/env python3
"""Writes ../catalog/descriptions.json from the source of the crate k8s-openapi, which has a module for each release.
A release that the crate lacks gets the texts of the release before it, and those of descriptions.tsv.

The table is `{release: {definition: {field: text}}}`, where the empty field is the type itself. The latest release has
all of its texts, and each earlier one only those that differ from what the releases after it give.
"""

import json
import re
import subprocess
from pathlib import Path

from history import supported

HERE = Path(__file__).resolve().parent
TABLE = HERE.parent / "catalog/descriptions.json"
# These follow the code that the crate generates for schemars. Only the indentation tells a type's text from a field's.
DEFINITION = re.compile(r'fn schema_name\(\) .*\n +"(io\.k8s\.[^"]+)"\.into\(\)')
STRING = r'"(?:[^"\\]|\\.)*"'
OF_TYPE = re.compile(rf'^ {{12}}"description": ({STRING})', re.MULTILINE)
OF_FIELD = re.compile(
    rf'^ {{16}}"([^"]+)": (?:\{{\n +"description": |\(\{{\n.*\n.*"description"\.into\(\), )({STRING})', re.MULTILINE
)

Texts = dict[str, dict[str, str]]


def crate() -> Path:
    """The source of the version in Cargo.lock, which Cargo downloads if necessary."""
    command = ["cargo", "metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"]
    packages = json.loads(subprocess.run(command, cwd=HERE, check=True, stdout=subprocess.PIPE).stdout)["packages"]
    return next(Path(package["manifest_path"]).parent for package in packages if package["name"] == "k8s-openapi")


def unquote(literal: str) -> str:
    """The value of a Rust string, whose escapes are mostly those of JSON."""
    return str(json.loads(re.sub(r"\\u\{(\w+)\}", lambda escape: chr(int(escape[1], 16)), literal)))


def read(module: Path) -> Texts:
    texts: Texts = {}
    for path in module.rglob("*.rs"):
        source = path.read_text()
        if definition := DEFINITION.search(source):
            schema = source[definition.end() :]
            literals = [("", literal) for literal in OF_TYPE.findall(schema)] + OF_FIELD.findall(schema)
            texts[definition[1]] = {field: unquote(literal) for field, literal in literals}
    return texts


def overlay(texts: Texts, changes: Texts) -> None:
    for definition, fields in changes.items():
        texts.setdefault(definition, {}).update(fields)


def of_release(release: str) -> Texts:
    """The texts that the table gives a release. It has some for types and fields that the release lacks."""
    table: dict[str, Texts] = json.loads(TABLE.read_text())
    texts: Texts = {}
    for later in reversed(supported()[supported().index(release) :]):
        overlay(texts, table.get(later, {}))
    return texts


def own() -> Texts:
    texts: Texts = {}
    for line in (HERE / "descriptions.tsv").read_text().splitlines():
        if not line.startswith("#"):
            name, versions, field, text = line.split("\t")
            group, kind = name.split(".")
            for version in versions.split(","):
                texts.setdefault(f"io.k8s.api.{group}.{version}.{kind}", {})[field] = text
    return texts


def from_crate(source: Path, release: str) -> Texts:
    module = source / f"v{release.replace('.', '_')}"
    if module.is_dir():
        return read(module)
    texts = own()
    overlay(texts, from_crate(source, supported()[supported().index(release) - 1]))
    return texts


def update() -> None:
    source = crate() / "src"
    table: dict[str, Texts] = {}
    later: Texts = {}
    for release in reversed(supported()):
        changes = {
            definition: {field: text for field, text in fields.items() if later.get(definition, {}).get(field) != text}
            for definition, fields in from_crate(source, release).items()
        }
        table[release] = {definition: fields for definition, fields in changes.items() if fields}
        overlay(later, changes)
    TABLE.write_text(json.dumps(table, indent=1, sort_keys=True, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    update()
