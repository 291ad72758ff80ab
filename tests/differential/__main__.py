"""Sends the same generated requests to kube-apiserver and kuorum, and reports where they disagree.

The exit status is 1 if a difference is not listed in intended.toml. See tests/differential/README.md.
"""

import argparse
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from itertools import product
from pathlib import Path

from ..support.testbed import SetupError
from .launch import Launcher
from .lifecycle.old_objects import store_old_objects
from .pair import Pair
from .report import Report
from .runner import SUITES, Run
from .server import Server

# This suite needs servers of its own, because its objects are written directly into their stores.
OLD = "old"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential", description=__doc__)
    add = parser.add_argument
    add("reference", help="kube-apiserver: a program to start, or the URL of a server that nothing else uses")
    add("candidate", help="kuorum: likewise")
    add("--etcd", default="etcd", help="the program to start for kube-apiserver")
    add("--token", default="", help="for URLs, the bearer token of a member of system:masters")
    add("--gates", nargs="+", choices=["default", "on", "off"], default=["default"], help="settings of feature gates")
    add("--suites", nargs="+", metavar="NAME[=COUNT]", help=f"all, which is the default, or {', '.join(SUITES)}")
    add("--seeds", nargs="+", type=int, default=[1], help="each selects other requests")
    add("--count", type=int, default=1000, help="requests for each suite, seed and setting of the gates (1000)")
    add("--cases", nargs="+", type=int, default=[], help="run only the cases with these numbers")
    add("--shrink", type=int, default=40, help="attempts to make each example smaller (40)")
    add("--confirm", type=int, default=0, help="fail only for differences that recur in this many repetitions (0)")
    add("--jobs", type=int, default=os.cpu_count(), help="pairs of servers to run at once (one for each core)")
    add("--report", type=Path, help="write the report to this file, and print only its summary")
    args = parser.parse_args()
    running = is_url(args.reference) or is_url(args.candidate)
    available = [name for name in SUITES if not (running and name == OLD)]
    chosen = (suite.partition("=") for suite in args.suites or ["all"])
    args.suites = {
        suite: int(count or args.count)
        for name, _, count in chosen
        for suite in (available if name == "all" else [name])
    }
    if args.suites.keys() - available:
        parser.error(f"the suites for these servers are {', '.join(available)}")
    if running and not args.token:
        parser.error("a URL needs --token")
    if running and args.gates != ["default"]:
        parser.error("--gates cannot change a running server")
    args.jobs = 1 if running else args.jobs
    return args


def is_url(server: str) -> bool:
    return server.startswith("https://")


@contextmanager
def servers(args: argparse.Namespace, gates: str, seed: int, old: bool) -> Iterator[Pair]:
    with Launcher(gates) as launcher:
        if is_url(args.reference):
            reference = Server(args.reference, args.token)
        else:
            reference = launcher.start_reference(args.reference, args.etcd)
        if old:
            store_old_objects(reference, launcher.etcd_url, seed)
            launcher.import_etcd(args.candidate)
        if is_url(args.candidate):
            yield Pair(reference, Server(args.candidate, args.token))
        else:
            yield Pair(reference, launcher.start_candidate(args.candidate, reference))


def run_suites(args: argparse.Namespace, suites: list[str], gates: str, seed: int) -> Report:
    report = Report()
    try:
        with servers(args, gates, seed, OLD in suites) as pair:
            for suite in suites:
                report.add(Run(suite, gates, seed, args.suites[suite], args.cases, args.shrink, args.confirm).on(pair))
    except (SetupError, OSError) as error:
        report.failures.append(f"the servers for `--gates {gates} --seeds {seed}`: {error}")
    return report


def main() -> int:
    args, report = parse_arguments(), Report()
    batches = [[suite for suite in args.suites if (suite == OLD) == old] for old in (False, True)]
    with ProcessPoolExecutor(args.jobs) as pool:
        jobs = [pool.submit(run_suites, args, *job) for job in product(filter(None, batches), args.gates, args.seeds)]
        for job in jobs:
            report.add(job.result())
    summary, details = "\n".join(report.summary()), "\n".join(report.details())
    if args.report:
        args.report.write_text(f"{summary}\n{details}\n", errors="backslashreplace")
    print(summary, f"\nThe examples are in {args.report}." if args.report else details, sep="\n")
    return 0 if report.passed else 1


if __name__ == "__main__":
    sys.exit(main())
