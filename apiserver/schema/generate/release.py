#!/usr/bin/env python3
"""Adds a release of Kubernetes to the catalog, or refreshes one, and prints how it differs from the release before."""

import argparse
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import changes
import columns
import descriptions
import gates
import history
import layouts

HERE = Path(__file__).resolve().parent
REPOSITORY = "https://github.com/kubernetes/kubernetes"
STAGING = "staging/src/k8s.io"
OPENAPI = Path("api/openapi-spec/swagger.json")
MODULES = ["api", "apimachinery", "apiextensions-api", "apiextensions-apiserver"]


def run(*command: object) -> None:
    words = [str(word) for word in command]
    if subprocess.run(words, check=False).returncode:
        sys.exit(f"kubernetes: failed: {' '.join(words)}")


def clone(version: str, into: Path) -> Path:
    run(
        "git",
        "-c",
        "advice.detachedHead=false",
        "clone",
        "-q",
        "--depth=1",
        "--filter=blob:none",
        "--sparse",
        "--branch",
        f"v{version}",
        REPOSITORY,
        into,
    )
    directories = [*(f"{STAGING}/{module}" for module in MODULES), *(Path(source).parent for source in gates.SOURCES)]
    run("git", "-C", into, "sparse-checkout", "set", columns.PRINTERS, OPENAPI.parent, *layouts.SOURCES, *directories)
    return into


def report(release: str) -> str:
    """Compares a release in the catalog with the one before it."""
    supported, table = history.supported(), history.TYPES.read_text()
    at = supported.index(release)
    before = max(at - 1, 0)
    changed = [
        f"{gate} ({support}): {specs[before]} -> {specs[at]}"
        for gate, support, _, *specs in history.rows(gates.TABLE)[1:]
        if specs[before] != specs[at]
    ]
    return changes.report(history.read(table, supported[before]), history.read(table, release), changed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", help="a patch release or a pre-release, such as 1.38.0 or 1.38.0-rc.1")
    parser.add_argument("--kubernetes", type=Path, help="a checkout of that release; by default it is cloned")
    options = parser.parse_args()
    if not re.fullmatch(r"1\.\d+\.\d+(-(alpha|beta|rc)\.\d+)?", options.version):
        parser.error(f"{options.version!r} is not a patch release, such as 1.38.0")
    patch = options.version.partition("-")[0]
    release, supported = patch.rpartition(".")[0], history.supported()
    if not gates.minor(supported[0]) - 1 <= gates.minor(release) <= gates.minor(supported[-1]) + 1:
        parser.error(f"the catalog has {', '.join(supported)}, and only an adjacent release can be added")
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        checkout = options.kubernetes or clone(options.version, work / "kubernetes")
        run(
            sys.executable,
            HERE / "catalog.py",
            "--go",
            checkout / STAGING,
            "--definitions",
            checkout / OPENAPI,
            "--out",
            work / "types.tsv",
        )
        # The columns of gates.tsv tell history.py which releases there are.
        gates.TABLE.write_text(gates.update(gates.TABLE.read_text(), checkout, patch))
        history.TYPES.write_text(history.merge(history.TYPES.read_text(), {release: (work / "types.tsv").read_text()}))
        descriptions.update()
        columns.update(checkout, release)
        print(report(release))
        if outdated := list(layouts.differences(checkout, release)):
            print(f"Changed internal structs ({len(outdated)})", *outdated, sep="\n  ")
        if release == history.supported()[-1]:
            for generator in ("old_versions.py", "validation_tags.py"):
                run(sys.executable, HERE / generator, "--go", checkout / STAGING)


if __name__ == "__main__":
    main()
