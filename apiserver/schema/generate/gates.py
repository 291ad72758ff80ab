"""Writes one release's column of ../catalog/gates.tsv from the Go files that declare feature gates.

The first line names the columns, which are separated by tabs:

    gate      upstream's name
    kuorum    works: in both positions; elsewhere: the gate changes nothing that kuorum does or should do;
              always on, always off: only that position is built. This column is edited; a new gate is `always off`.
    requires  the gates that must be on if this one is, in the newest release that has it
    1.36.2 …  the stage, the default, and `locked` if that cannot be changed; `-` if the release lacks the gate.
              `on-if-irreversible` is off unless `--min-compatibility-version` names the release itself
"""

import re
from pathlib import Path

TABLE = Path(__file__).resolve().parent.parent / "catalog/gates.tsv"
FIXED_COLUMNS = ["gate", "kuorum", "requires"]
# Relative to the repository kubernetes/kubernetes. The first file repeats the gates of the API server's libraries.
SOURCES = [
    "pkg/features/kube_features.go",
    "staging/src/k8s.io/client-go/features/known_features.go",
    "staging/src/k8s.io/component-base/logs/api/v1/kube_features.go",
    "staging/src/k8s.io/component-base/metrics/features/kube_features.go",
    "staging/src/k8s.io/controller-manager/pkg/features/kube_features.go",
]
NAME = re.compile(r'^\s*(\w+)\s+(?:featuregate\.)?Feature\s*=\s*"(\w+)"', re.MULTILINE)
HISTORY = re.compile(r"^\s*(?:\w+\.)?(\w+): +\{\n((?:\s*\{Version:.*\n)+)", re.MULTILINE)
# Before 1.35, client-go declares only the present state of its gates.
UNVERSIONED = re.compile(r"^\s*(\w+): +(\{Default:.*)", re.MULTILINE)
REQUIREMENTS = re.compile(r"^\t(?:\w+\.)?(\w+): +\{([\w.(), ]+)\},", re.MULTILINE)
SETTING = re.compile(r'(\w+): (?:version\.MustParse\("1\.|featuregate\.)?(\w+)')


def minor(release: str) -> int:
    return int(release.split(".")[1])


def cell(history: str, release: int) -> str:
    """The last entry of a gate's history that applies to a release."""
    entries = [dict(SETTING.findall(line)) for line in history.splitlines()]
    entries = [entry for entry in entries if int(entry.get("Version", 0)) <= release]
    if not entries:
        return "-"
    last = entries[-1]
    on = "on" if int(last.get("MinCompatibilityVersion", 0)) < release else "on-if-irreversible"
    words = [last["PreRelease"], on if last["Default"] == "true" else "off"]
    return " ".join([*words, "locked"] if last.get("LockToDefault") == "true" else words)


def update(table: str, checkout: Path, release: str) -> str:
    source = re.sub(r"\s*//.*", "", "\n".join((checkout / path).read_text() for path in SOURCES))
    names = dict(NAME.findall(source))
    header, *lines = [line.split("\t") for line in table.splitlines()]
    rows = {line[0]: dict(zip(header, line, strict=True)) for line in lines}
    releases = {minor(column): column for column in [*header[len(FIXED_COLUMNS) :], release]}
    for row in rows.values():
        row.pop(release, None)
    requirements = dict(REQUIREMENTS.findall(source))
    later = [column for number, column in releases.items() if number > minor(release)]
    for constant, history in UNVERSIONED.findall(source) + HISTORY.findall(source):
        name = names.get(constant, constant)
        row = rows.setdefault(name, {"gate": name, "kuorum": "always off"})
        row[release] = cell(history, minor(release))
        if all(row.get(column, "-") == "-" for column in later):
            required = re.findall(r"(\w+)\)?(?:,|$)", requirements.get(constant, ""))
            row["requires"] = ",".join(names.get(word, word) for word in required) or "-"
    columns = FIXED_COLUMNS + sorted(releases.values(), key=minor)
    lines = [[rows[name].get(column, "-") for column in columns] for name in sorted(rows)]
    known = [line for line in lines if set(line[len(FIXED_COLUMNS) :]) != {"-"}]
    return "".join("\t".join(line) + "\n" for line in [columns, *known])
