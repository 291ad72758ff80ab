"""The steps of docs/performance.md that do more than repeat the tables of a benchmark."""

import json
import re
from collections.abc import Iterator
from typing import Any

from servers import duration

from suite.results import Block, Failure
from suite.runner import Runner

# Other columns stand for these figures of `limits`, unless they miss their targets.
SUMMARIZED = "longest time of a node", "lost leader elections", "failed attempts", "CPU of the servers"


def limits(runner: Runner, nodes: int, *flags: str) -> Iterator[Block]:
    file = runner.logs / "limits.json"
    scenarios = [f"--scenarios={runner.options.scenarios}"] if runner.options.scenarios else []
    runner.benchmark("limits", f"--nodes={nodes}", f"--json={file}", *scenarios, *flags)
    if file.exists():
        header = [f"{nodes:,} nodes", "healthy", "results", "CPU, of one core", "memory afterwards (PSS)"]
        yield [header, *map(scenario_row, json.loads(file.read_text())["phases"])]


def scenario_row(phase: Any) -> list[str]:
    healthy, *targets = phase["targets"]
    lines = [] if phase["began_calm"] else ["**The cluster had not recovered when this began.**"]
    for target in targets:
        line = f"{target['title']}: {target['value']}"
        if target["met"] is False:
            lines.append(f"**{line}** (target: {target['target']})")
        elif not target["title"].startswith(SUMMARIZED):
            lines.append(line)
    memory = sum(process["pss_mb"] for process in phase["processes"] if process["name"] in ("front-end", "member"))
    usage = f"{phase['server_cores'] * 100:.0f} %", f"{memory:,.0f} MB"
    return [phase["title"], "yes" if healthy["met"] else "**no**", "<br>".join(lines), *usage]


def objects(runner: Runner) -> Iterator[Block]:
    runner.environment["OBJECTS_MAX"] = str(runner.options.objects)
    return runner.benchmark("scale", "objects")


def importing(runner: Runner) -> Iterator[Block]:
    yield f"The cluster has {runner.options.objects:,} objects."
    yield from runner.benchmark("import", runner.options.objects)


def backup(runner: Runner) -> Iterator[Block]:
    return runner.benchmark("backup", "--objects", runner.options.objects, "--changes", runner.options.objects)


def criterion(runner: Runner) -> Iterator[Block]:
    flags = "--bench", "--output-format=bencher", "--warm-up-time=0.2", "--measurement-time=1", "--nresamples=2000"
    rows = [
        [program.name, name, duration(int(nanoseconds.replace(",", "")) / 1e9)]
        for program in sorted(runner.tool("criterion").iterdir())
        for name, nanoseconds in re.findall(
            r"test (.+) \.\.\. bench: +([\d,]+) ns", runner.start(program, *flags).output()
        )
    ]
    if not rows:
        raise Failure("no benchmark has reported a time")
    yield [["benchmark", "operation", "median"], *rows]


def build(runner: Runner) -> Iterator[Block]:
    yield f"The first `make build` takes {runner.options.build_minutes:g} minutes."
