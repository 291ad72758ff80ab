"""Prints the results as Markdown. Each ratio is another server's figure divided by that of the first."""

from collections.abc import Callable, Sequence

from servers import duration, row, table
from usage import Usage

from quiet.stacked import ENTRANCES, MACHINES, RATE, StackedResult
from quiet.turns import ROWS, Result, Results

PARTS = {"front-end": slice(0, 1), "store": slice(1, None)}


def cpu_seconds(processes: Sequence[Usage]) -> float:
    return sum(usage.cpu_seconds for usage in processes)


def percent(share: float) -> str:
    return f"{100 * share:.1f} %"


def ratio(figure: float, base: float) -> str:
    """In a very short run, the idle use that is subtracted can exceed what was measured."""
    return f"{figure / base:.2f} ×" if min(figure, base) > 0 else ""


def start_comparison(title: str, servers: Sequence[Result | StackedResult], *last_heads: str) -> None:
    ours, *others = servers
    table(title, ours.name, *(head for other in others for head in (other.name, "ratio")), *last_heads)


def compared(figures: list[float], show: Callable[[float], str] = duration) -> list[str]:
    ours, *others = figures
    return [show(ours), *(cell for other in others for cell in (show(other), ratio(other, ours)))]


def print_cpu(results: Results) -> None:
    start_comparison("CPU time per request", results.servers, "floor", "kuorum to floor")
    for each in ROWS:
        floor = cpu_seconds(results.floor[each])
        for part, processes in PARTS.items():
            times = [cpu_seconds(server.costs[each].processes[processes]) for server in results.servers]
            floor_cells = [duration(floor), ratio(times[0], floor)] if part == "store" else ["", ""]
            row(f"{each}: {part}", *compared(times), *floor_cells)

    for part, processes in PARTS.items():
        shares = [cpu_seconds(server.idle[processes]) for server in results.servers]
        row(f"idle, of one core: {part}", *compared(shares, percent), "", "")


def print_latency(servers: list[Result]) -> None:
    start_comparison("latency", servers)
    for each in ROWS:
        row(f"{each}: median", *compared([server.costs[each].p50 for server in servers]))
        row(f"{each}: p99", *compared([server.costs[each].p99 for server in servers]))


def print_stacked(servers: list[StackedResult]) -> None:
    start_comparison(f"a front-end on each member: write, {RATE} /s", servers)
    for entrance in ENTRANCES:
        costs = [server.costs[entrance] for server in servers]
        for part, processes in {"front-ends": slice(MACHINES), "store": slice(MACHINES, None)}.items():
            times = [cpu_seconds(cost.processes[processes]) for cost in costs]
            row(f"beside {entrance}: CPU time of the {part}", *compared(times))
        row(f"beside {entrance}: median", *compared([cost.p50 for cost in costs]))
        row(f"beside {entrance}: p99", *compared([cost.p99 for cost in costs]))


def process_cells(processes: Sequence[Usage]) -> list[str]:
    return [f"{duration(usage.cpu_seconds)}; {usage.switches:.1f}" for usage in processes]


def print_processes(results: Results) -> None:
    table("CPU time; voluntary context switches", "of", "front-end", "leader", "busier follower", "other follower")
    for each in ROWS:
        for server in results.servers:
            row(each, server.name, *process_cells(server.costs[each].processes))
        row(each, "floor", "", *process_cells(results.floor[each]), "")

    for server in results.servers:
        row("an idle second", server.name, *process_cells(server.idle))


def report(results: Results, stacked: list[StackedResult]) -> None:
    print_cpu(results)
    print_latency(results.servers)
    print_stacked(stacked)
    print_processes(results)
