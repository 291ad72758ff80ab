"""Condenses the report of `benches/limits` into a table with a row for each scenario."""

import json
from collections.abc import Iterator
from typing import Any

from suite.results import Block, Table
from suite.runner import Runner

# Other columns stand for these figures of `limits`, unless they miss their targets.
SUMMARIZED = "longest time of a node", "lost leader elections", "failed attempts", "CPU of the servers"


def measure(runner: Runner, nodes: int, *flags: str) -> Iterator[Block]:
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


def side_by_side(ours: Table, peer: Table) -> Table:
    """Adds a column that summarizes the peer's result in each scenario."""
    peer_header, *peer_rows = peer
    summaries = {
        scenario: f"healthy: {healthy}<br>CPU: {cpu}<br>memory: {memory}"
        for scenario, healthy, _results, cpu, memory in peer_rows
    }

    header, *rows = ours
    return [
        [f"kuorum, {header[0]}", *header[1:], f"kube-apiserver, {peer_header[0]}"],
        *([*row, summaries.get(row[0], "not run")] for row in rows),
    ]
