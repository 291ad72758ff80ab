"""The steps of docs/reliability.md."""

import json
import math
import re
import tempfile
from collections import Counter
from collections.abc import Iterator
from typing import Any

from servers import duration, run

from suite import setup
from suite.results import Block, Failure
from suite.runner import Runner

# The number of members for each seed. One cluster mostly waits for its faults to end, so they run at the same time.
TORTURE_SEEDS = {1: 3, 2: 3, 3: 5, 4: 3, 5: 3, 6: 5}
# These run half of their servers on the previous release.
MIXED_SEEDS = {4, 5}
TORTURE_SECONDS_MAX = 3600
TORTURE_COLUMNS = {
    "operations": "operations checked",
    "events": "watch events checked",
    "undecided": "aborted checks",
    "cut_off": "idle races in graceful restarts",
    "violations": "violations",
}
LEADER_FAULTS = {"kill": "SIGKILL", "restart": "SIGTERM", "freeze": "SIGSTOP", "partition": "network partition"}
FAILOVER_SECONDS = 30


def torture_reports(runner: Runner, *runs: list[str]) -> list[Any]:
    """Runs `torture` with each list of flags, all at once. A run that breaks off has no report, and fails the step."""
    started = []
    for flags in runs:
        file = runner.logs / f"{len(runner.jobs)}-torture.json"
        started.append((runner.start(runner.tool("torture"), f"--json={file}", *flags), file))
    for job, _ in started:
        job.process.wait()
    return [json.loads(file.read_text()) for _, file in started if file.exists()]


def totals(reports: list[Any]) -> list[str]:
    return [f"{sum(report[key] for report in reports):,}" for key in TORTURE_COLUMNS]


def listed(counts: Counter[str]) -> str:
    return ", ".join(f"{name} ({count:,})" for name, count in counts.most_common())


def torture(runner: Runner) -> Iterator[Block]:
    share = math.ceil(runner.options.operations / len(TORTURE_SEEDS))
    flags = [f"--operations={share}", f"--duration={TORTURE_SECONDS_MAX}", "--workers=48", "--hold=4"]
    mixed = f"--mixed-with={runner.tool('kuorum-previous')}"
    runs = (
        [f"--seed={seed}", f"--members={members}", *flags, *([mixed] if seed in MIXED_SEEDS else [])]
        for seed, members in TORTURE_SEEDS.items()
    )
    reports = torture_reports(runner, *runs)
    table = [["seed", "members", "ran for", *TORTURE_COLUMNS.values()]]
    faults: Counter[str] = Counter()
    failures: Counter[str] = Counter()
    for report in reports:
        seed = report["seed"]
        members = f"{TORTURE_SEEDS[seed]}{', mixed releases' if seed in MIXED_SEEDS else ''}"
        table.append([str(seed), members, f"{report['seconds']:,} s", *totals([report])])
        faults.update(report["faults"])
        failures.update(report["failures"])
    yield [*table, ["all", "", "", *totals(reports)]]
    yield f"These faults were injected: {listed(faults)}."
    yield f"Under them, requests failed for these causes: {listed(failures)}."
    runner.check()
    if any("SKIPPED" in job.output() for job in runner.jobs):
        raise Failure("this machine cannot inject all faults")
    if any(report["operations"] < share for report in reports):
        raise Failure("a run ended before it had checked its operations")


def failover(runner: Runner) -> Iterator[Block]:
    table = [["fault of the leader", "times", "median", "longest", "failed requests", "violations"]]
    for fault, title in LEADER_FAULTS.items():
        disk = runner.enter_context(tempfile.TemporaryDirectory(prefix="kuorum-measure-"))
        if run("stat", "--file-system", "--format=%T", disk).strip() in ("tmpfs", "ramfs"):
            raise Failure("TMPDIR is in memory, and must be on a disk")
        flags = [f"--only={fault} of the leader", f"--disk={disk}", f"--duration={FAILOVER_SECONDS}"]
        for report in torture_reports(runner, [*flags, "--seed=1", "--members=3", "--workers=4", "--hold=1"]):
            counts = f"{report['without_response'] + report['rejected']:,}", str(report["violations"])
            for pause in report["pauses"].values():
                table.append(
                    [title, str(pause["times"]), duration(pause["median"]), duration(pause["longest"]), *counts]
                )
    yield table
    runner.check()
    if len(table) <= len(LEADER_FAULTS):
        raise Failure("a fault was never injected")


def upgrade(runner: Runner) -> Iterator[Block]:
    previous = runner.tool("kuorum-previous")
    for report in torture_reports(runner, [f"--upgrade-from={previous}", "--seed=1"]):
        yield [["from and back to", *TORTURE_COLUMNS.values()], [setup.program(previous), *totals([report])]]


def conformance(runner: Runner) -> Iterator[Block]:
    tests = runner.tool("e2e.test")
    flags = r"--focus=\[Conformance\]", "--procs=12", "--timeout=6h", "--no-color"
    job = runner.start(
        runner.tool("ginkgo"), *flags, tests, "--", f"--kubeconfig={runner.options.kubeconfig.absolute()}"
    )
    summaries = re.findall(r"-- (\d+) Passed \| (\d+) Failed", job.output())
    if not summaries or summaries[-1] == ("0", "0"):
        raise Failure("no test has run to its end")
    yield [["tests", "passed", "failed"], [setup.program(tests), *summaries[-1]]]
