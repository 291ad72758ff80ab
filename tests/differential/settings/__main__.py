"""Gives kube-apiserver and kuorum the same generated settings, and reports where they disagree.

The exit status is 1 if a difference is not listed in intended.toml, or if `kuorum check` misjudges a start.
See tests/differential/README.md.
"""

import argparse
import json
import sys
from collections import Counter
from dataclasses import asdict
from itertools import count
from pathlib import Path
from random import Random

from ...support.testbed import SetupError, run
from ..launch import Launcher, release_of
from .cases import Case, generate
from .check import misjudgment
from .compare import differences, reason
from .fixtures import Fixtures
from .servers import Outcome, Program

AGREE, UNLISTED, FAILED = "agree", "differ, and are not listed", "could not be run"
MISJUDGED = "are misjudged by `kuorum check`"


class Reference:
    """kube-apiserver takes most of a run's time, so its outcomes can be kept in a file."""

    def __init__(self, program: Program, version: str, cache: Path | None) -> None:
        self.program, self.version, self.cache = program, version, cache
        self.known = json.loads(cache.read_text()) if cache and cache.exists() else {}

    def outcomes(self, case: Case) -> list[Outcome]:
        key = f"{self.version} {case!r}"
        if key not in self.known:
            self.known[key] = [asdict(outcome) for outcome in self.program.run(case, [])]
            if self.cache:
                self.cache.write_text(json.dumps(self.known))
        return [Outcome(**outcome) for outcome in self.known[key]]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential.settings", description=__doc__)
    add = parser.add_argument
    add("reference", help="the program kube-apiserver")
    add("candidate", help="the program kuorum")
    add("--etcd", default="etcd", help="the program to start for kube-apiserver")
    add("--seed", type=int, default=1, help="selects other settings (1)")
    add("--count", type=int, default=300, help="configurations to compare, which are starts and reloads (300)")
    add("--cases", nargs="+", type=int, default=[], help="run only the cases with these numbers")
    add("--cache", type=Path, help="keep kube-apiserver's outcomes in this file, and reuse those in it")
    return parser.parse_args()


def flags_to_check(case: Case, reference: Reference, candidate: Program) -> list[str]:
    """Restores the files of the start, and adds a serving certificate, which `kuorum dev` generates for itself."""
    pair = candidate.fixtures.directory / "mock"
    serving = [f"--tls-cert-file={pair}.crt", f"--tls-private-key-file={pair}.key"]
    return [f"--emulated-version={release_of(reference.version)}", *serving, *candidate.prepare(case)]


def compare(name: str, case: Case, reference: Reference, candidate: Program, results: Counter[str]) -> None:
    try:
        expected = reference.outcomes(case)
        actual = list(candidate.run(case, expected))
        misjudged = misjudgment(candidate.command[0], flags_to_check(case, reference, candidate), actual[0])
    except SetupError as error:
        results[FAILED] += 1
        print(f"\n## `{name}` {FAILED}\n\n{case.describe(0)}\n{error}", flush=True)
        return
    if misjudged:
        results[MISJUDGED] += 1
        print(f"\n## `{name}`\n\n```text\n{case.describe(0)}\n\n{misjudged}\n```", flush=True)
    for step, difference in enumerate(differences(case, expected, actual)):
        if not difference:
            event = "reload" if step else "start"
            results[f"{AGREE}: both {'accept' if expected[step].accepted else 'refuse'} the {event}"] += 1
        elif listed := reason(difference):
            results[f"are listed: {listed}"] += 1
        else:
            results[UNLISTED] += 1
            print(f"\n## `{name}`, step {step}\n\n```text\n{case.describe(step)}\n\n{difference}\n```", flush=True)


def main() -> int:
    args, results = parse_arguments(), Counter[str]()
    with Launcher("default") as launcher, Fixtures(launcher.directory) as fixtures:
        launcher.start_etcd(args.etcd)
        version = run(args.reference, "--version").strip()
        flags = [*launcher.front_end_flags(), "-v=2"]
        reference = Reference(Program([args.reference, *flags], fixtures), version, args.cache)
        command = launcher.candidate_command(args.candidate, release_of(version))
        candidate = Program([*command, "--log-level=info"], fixtures)
        seen: list[Case] = []
        for number in args.cases or count():
            case = generate(Random(f"{args.seed}/{number}"))
            if case in seen:
                continue
            seen.append(case)
            compare(f"--seed {args.seed} --cases {number}", case, reference, candidate, results)
            if not args.cases and results.total() >= args.count:
                break
    print(f"\nOf {results.total()} configurations:\n")
    print("\n".join(f"- {number} {result}" for result, number in sorted(results.items())))
    # Two servers that never start would agree about everything.
    has_started = args.cases or results[f"{AGREE}: both accept the start"]
    return 0 if has_started and not any(results[bad] for bad in (UNLISTED, MISJUDGED, FAILED)) else 1


if __name__ == "__main__":
    sys.exit(main())
