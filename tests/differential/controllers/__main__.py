"""Plays the same generated histories under kube-controller-manager and kuorum's controllers, and compares the results.

The exit status is 1 if a difference is not listed in intended.toml. See tests/differential/README.md.
"""

import argparse
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from ..launch import Launcher
from . import report, servers
from .cases import FAMILIES, Case, sample
from .clock import Clock
from .cluster import Cluster
from .faults import SIGNALS, Faults
from .player import Sides
from .report import Result
from .runner import Runner

# This family needs the Pod collector to be selected by name, which is not how kuorum usually runs.
ORPHANED_PODS = "orphaned-pods"
PROGRESS_CASES = 100


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential.controllers", description=__doc__)
    add = parser.add_argument
    add("reference", help="the program kube-apiserver")
    add("candidate", help="the program kuorum")
    add("--etcd", default="etcd", help="the program to start for kube-apiserver")
    add("--controller-manager", help="the program kube-controller-manager (the one beside kube-apiserver)")
    add("--seed", type=int, default=1, help="selects other histories (1)")
    add("--count", type=int, default=300, help="cases to compare (300)")
    add("--families", nargs="+", choices=FAMILIES, metavar="NAME", help=f"of {', '.join(FAMILIES)} (all but the first)")
    add("--quick", action="store_true", help="leave out the families that wait for long timers")
    add("--cases", nargs="+", default=[], metavar="FAMILY/NUMBER", help="run only these cases")
    add("--faults", nargs="+", choices=SIGNALS, default=[], help="what happens to kuorum's leader, in turns")
    add("--repetitions", type=int, default=24, help="the most repetitions of a case that differs (24)")
    add("--confirm", action="store_true", help="fail only for a difference that recurs in most of all repetitions")
    add("--jobs", type=int, default=200, help="cases to play at once (200)")
    add("--report", type=Path, help="write the report to this file, and print only its summary")
    args = parser.parse_args()

    for case in args.cases:
        if not re.fullmatch(rf"({'|'.join(FAMILIES)})/\d+", case):
            parser.error(f"{case} is not a family and a number, like owners/7")
    return args


def select_cases(args: argparse.Namespace) -> list[Case]:
    if args.cases:
        parts = (case.split("/") for case in args.cases)
        return [Case(family, args.seed, int(number)) for family, number in parts]

    # Each new leader starts the quarantine of a missing Node again, so under faults it would never end.
    left_out = [ORPHANED_PODS, "pods"] if args.faults else [ORPHANED_PODS]
    families = args.families or [name for name in FAMILIES if name not in left_out]
    if args.quick:
        families = [name for name in families if not FAMILIES[name].waits]
    return sample(families, args.seed, args.count)


def run_cases(runner: Runner, cases: list[Case], jobs: int) -> list[Result]:
    pool = ThreadPoolExecutor(jobs)
    try:
        futures = [pool.submit(runner.run, case) for case in cases]
        for done, _ in enumerate(as_completed(futures), 1):
            if done % PROGRESS_CASES == 0:
                print(f"{done} of {len(cases)} cases are done", file=sys.stderr)
        return [future.result() for future in futures]
    finally:
        # After an interrupt, the running cases end with the clock.
        pool.shutdown(wait=False, cancel_futures=True)


def compare(args: argparse.Namespace, started: servers.Servers, cases: list[Case]) -> list[Result]:
    reference = Cluster(started.reference)
    candidate = Cluster(started.candidate)
    with Clock([reference, candidate]) as clock:
        clock.wait_for_tick()
        runner = Runner(Sides(reference, candidate, clock), args.repetitions, args.confirm)
        faults = Faults(started.candidate_processes, started.candidate, clock, args.seed)
        with faults.injecting(args.faults):
            results = run_cases(runner, cases, args.jobs)

    if args.faults:
        print(f"The leader was hit {faults.count} times.\n")
    return results


def print_report(args: argparse.Namespace, results: list[Result]) -> None:
    arguments = f"--seed {args.seed}"
    if args.faults:
        arguments += f" --faults {' '.join(args.faults)}"
    summary = "\n".join(report.summary(results))
    details = "\n".join(report.details(results, arguments))

    if args.report:
        args.report.write_text(f"{summary}\n\n{details}")
    print(summary, f"The examples are in {args.report}." if args.report else details, sep="\n\n")


def main() -> int:
    args = parse_arguments()
    cases = select_cases(args)
    manager = args.controller_manager or str(Path(args.reference).with_name("kube-controller-manager"))
    programs = servers.Programs(args.reference, manager, args.etcd, args.candidate)
    selection = "*,podgc" if any(case.family == ORPHANED_PODS for case in cases) else "*"

    # kuorum's processes have sessions of their own, so they would outlive a run that ends without unwinding.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Launcher("default") as launcher:
        results = compare(args, servers.start(launcher, programs, selection), cases)

    print_report(args, results)
    return 0 if results and not any(result.verdict in report.FAILURES for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
