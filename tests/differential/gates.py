"""The flags that turn on, or off, every feature gate that kuorum can switch in a release."""

import csv
from pathlib import Path

TABLE = Path(__file__).resolve().parents[2] / "apiserver/schema/catalog/gates.tsv"
# The generator takes values from the enums in the reference's OpenAPI documents.
UNCHANGED = {"OpenAPIEnums"}


def flags(release: str, setting: str) -> list[str]:
    """`release` is like `1.34`, and `setting` is `default`, `on` or `off`."""
    if setting == "default":
        return []
    rows = list(csv.DictReader(TABLE.read_text().splitlines(), delimiter="\t"))
    column = next(name for name in rows[0] if name.startswith(release + "."))
    opposite = {row["gate"]: row for row in rows if row[column] != "-" and setting not in row[column].split()}
    unlocked = {name for name, row in opposite.items() if "locked" not in row[column]} - UNCHANGED
    switchable = {name for name in unlocked if not opposite[name]["kuorum"].startswith("always")}
    requires = {(name, other) for name, row in opposite.items() for other in row["requires"].split(",")}

    def with_dependencies(name: str) -> set[str]:
        """kube-apiserver does not start if a gate is on while one that it requires is off."""
        tied = (other for other in opposite if ((name, other) if setting == "on" else (other, name)) in requires)
        return {name}.union(*map(with_dependencies, tied))

    groups = (with_dependencies(name) for name, row in opposite.items() if row["kuorum"] == "works")
    names = sorted({name for group in groups if group <= switchable for name in group})
    gates = "--feature-gates=" + ",".join(f"{name}={str(setting == 'on').lower()}" for name in names)
    # kube-apiserver does not become ready if a gate is on and its API is not.
    return [gates, "--runtime-config=api/all=true"] if setting == "on" else [gates]
