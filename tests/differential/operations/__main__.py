"""Operates kube-apiserver with etcd, and kuorum under their names, in the same way, and reports where they disagree.

The exit status is 1 if a difference is not listed in intended.toml. See tests/differential/README.md.
"""

import argparse
import re
import shutil
import sys
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path

from ...support.testbed import SetupError, run
from ..documents import compact
from ..launch import release_of
from . import alerts, bootstrap, fields, flags, metrics, mistakes
from .control_plane import ControlPlane, Observations
from .rules import Rules

COMPARISONS: dict[str, Callable[[ControlPlane, ControlPlane], tuple[Observations, Observations]]] = {
    "flags": flags.compare,
    "fields": fields.compare,
    "bootstrap": bootstrap.compare,
    "metrics": metrics.compare,
    "mistakes": mistakes.compare,
}
INTENDED = tomllib.loads(Path(__file__).with_name("intended.toml").read_text())["intended"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential.operations", description=__doc__)
    add = parser.add_argument
    add("reference", help="the program kube-apiserver")
    add("candidate", help="the program kuorum")
    add("--etcd", default="etcd", help="the program to start for kube-apiserver")
    add("--only", nargs="+", choices=[*COMPARISONS, "alerts"], help="the comparisons to run (all)")
    add("--rules", type=Path, help="kube-prometheus's rules for the control plane, without which `alerts` is left out")
    add("--promtool", default="promtool", help="the program that evaluates the rules")
    arguments = parser.parse_args()

    if not arguments.only:
        arguments.only = [*COMPARISONS, "alerts"] if arguments.rules else list(COMPARISONS)
    if "alerts" in arguments.only:
        if not arguments.rules or not arguments.rules.is_file():
            parser.error("`alerts` needs an existing file as --rules")
        if not shutil.which(arguments.promtool):
            parser.error(f"`alerts` needs --promtool, and {arguments.promtool} is not a program")
    return arguments


def observe(name: str, arguments: argparse.Namespace) -> tuple[Observations, Observations]:
    release = release_of(run(arguments.reference, "--version"))
    with tempfile.TemporaryDirectory() as assets:
        run(arguments.candidate, "assets", assets)
        with (
            ControlPlane(arguments.reference, arguments.etcd, release) as reference,
            ControlPlane(f"{assets}/kube-apiserver", f"{assets}/etcd", release) as candidate,
        ):
            if name == "alerts":
                return alerts.compare(reference, candidate, Rules(arguments.rules, arguments.promtool))
            return COMPARISONS[name](reference, candidate)


def agrees(name: str, arguments: argparse.Namespace) -> bool:
    try:
        expected, actual = observe(name, arguments)
    except SetupError as error:
        print(f"{name}: could not be run: {error}", flush=True)
        return False

    subjects = sorted(expected.keys() | actual.keys())
    differences = [
        f"{subject}: upstream {compact(expected.get(subject))}, kuorum {compact(actual.get(subject))}"
        for subject in subjects
        if expected.get(subject) != actual.get(subject)
    ]
    unlisted = [text for text in differences if not any(re.fullmatch(entry["difference"], text) for entry in INTENDED)]

    summary = f"{name}: {len(subjects)} observations, {len(differences)} differ, {len(unlisted)} are not listed"
    print(summary, *unlisted, sep="\n- ", flush=True)
    return not unlisted


def main() -> int:
    arguments = parse_arguments()
    results = [agrees(name, arguments) for name in arguments.only]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
