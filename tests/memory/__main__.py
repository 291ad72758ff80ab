"""Plays generated histories on front-ends that run in memory cgroups, and prints a line for each seed.

KUORUM_BIN names the binary. The exit status is 1 if a seed fails, and 3 if no memory cgroup can be created.
"""

import argparse
import os
import sys
from pathlib import Path

from . import cgroup
from .jobs import run_trials
from .plan import LARGE_LIMIT_MIB, capacity_plans, draw_plan
from .trial import Settings

NO_CGROUP_STATUS = 3
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/kuorum-target"))
KUORUM = Path(os.environ.get("KUORUM_BIN", TARGET / "release/kuorum"))


def seeds(text: str) -> list[int]:
    numbers: list[int] = []
    for part in text.split(","):
        first, _, last = part.partition("-")
        numbers += range(int(first), int(last or first) + 1)
    if not numbers:
        raise ValueError(text)
    return numbers


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/memory/run", description=__doc__)
    add = parser.add_argument
    add("--seeds", type=seeds, default="1-50", help="such as 7, 1-50 or 3,8-9 (%(default)s)")
    add("--jobs", type=positive, default=2, help="seeds to play at once (%(default)s)")
    add("--limit-mib", type=positive, help="the limit of the front-end that takes the writes, instead of the seed's")
    add("--quick", action="store_true", help="draw shorter histories")
    add("--capacity", action="store_true", help="measure how much of some kinds fits, instead of playing seeds")
    add("--keep", action="store_true", help="keep the logs and the data, and print their directory")
    add("--verbose", action="store_true", help="print each step with its duration")
    add("--plan", action="store_true", help="print the plans instead of playing them")

    args = parser.parse_args()
    if not args.plan and not os.access(KUORUM, os.X_OK):
        parser.error(f"{KUORUM} is not a program: run `make build`, or set KUORUM_BIN")
    return args


def main() -> int:
    args = parse_arguments()
    plans = [draw_plan(seed, is_quick=args.quick, limit_mib=args.limit_mib) for seed in args.seeds]
    if args.capacity:
        plans = capacity_plans(args.limit_mib or LARGE_LIMIT_MIB)
    if args.plan:
        print(*(plan.in_full() for plan in plans), sep="\n\n")
        return 0

    with cgroup.own() as parent:
        settings = Settings(KUORUM.resolve(), parent, keeps_files=args.keep, is_verbose=args.verbose)
        failed = run_trials(settings, plans, args.jobs)

    print(f"{len(plans) - len(failed)} of {len(plans)} seeds passed")
    if failed:
        print("failed:", ",".join(map(str, sorted(failed))))
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except cgroup.Unavailable as error:
        print(f"no memory cgroup can be created: {error}\n{cgroup.ADVICE}", file=sys.stderr)
        sys.exit(NO_CGROUP_STATUS)
