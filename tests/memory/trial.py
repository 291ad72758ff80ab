"""Runs one plan from the start of its servers to their end, and reports on it."""

import time
import traceback
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from textwrap import indent

from ..support.testbed import SetupError
from .cgroup import Cgroup
from .failure import Failure
from .plan import Plan
from .player import Player
from .servers import Cluster, start_cluster

# A client notices that a process has died before its parent does.
EXIT_SECONDS = 1


@dataclass(frozen=True)
class Settings:
    kuorum: Path
    cgroup: Cgroup
    keeps_files: bool
    is_verbose: bool


def run_trial(settings: Settings, plan: Plan, directory: Path, cgroups: list[Cgroup]) -> bool:
    """Prints a report, and returns whether the plan has passed."""
    began = time.monotonic()
    with start_cluster(plan, settings.kuorum, directory, cgroups) as cluster, closing(Player(plan, cluster)) as player:
        failure = play(player, is_verbose=settings.is_verbose)
        figures = summary(player)

    report = f"seed {plan.seed} {'FAILED' if failure else 'ok'}: {plan}; {figures}, {time.monotonic() - began:.0f} s"
    if settings.keeps_files:
        report += f"; kept {directory}"
    if failure:
        report += "\n" + indent(failure, "    ")
    print(report, flush=True)
    return not failure


def play(player: Player, *, is_verbose: bool) -> str:
    """Returns a description of the first failure, if there is one."""
    position = "the set-up"
    try:
        player.set_up()
        for number, step in enumerate(player.plan.steps, 1):
            position = f"step {number}, {step}"
            began = time.monotonic()
            player.play(step)
            if is_verbose:
                seconds = time.monotonic() - began
                print(f"seed {player.plan.seed}, {position}: {seconds:.1f} s; {summary(player)}", flush=True)
    except (Failure, SetupError, OSError) as error:
        return f"in {position}: {explain(player.cluster, str(error))}"
    except (ValueError, LookupError):
        return f"in {position}: {explain(player.cluster, 'a response is malformed: ' + traceback.format_exc())}"
    return ""


def explain(cluster: Cluster, symptom: str) -> str:
    """Prefers the death of a process to the broken connection that it causes."""
    time.sleep(EXIT_SECONDS)
    dead = [server for server in cluster.servers if server.process.has_exited()]
    causes = [f"{server.name} {server.cause_of_death()}" for server in dead] or [symptom]
    tails = [server.process.log_tail().rstrip() for server in dead or cluster.front_ends]
    return "\n".join(causes + tails)


def summary(player: Player) -> str:
    front_ends = player.cluster.front_ends
    peaks = [
        f"{100 * front_end.cgroup.peak_bytes() / (limit_mib << 20):.0f}"
        for front_end, limit_mib in zip(front_ends, player.plan.limits_mib, strict=True)
    ]
    parts = [f"{player.objects_max} objects", f"peak {'+'.join(peaks)} %", f"{player.writer.refusals} refusals"]
    if runaway := player.runaway:
        parts.insert(0, f"runaway of {len(runaway.numbers)} {runaway.population} in {runaway.json_bytes / 1e6:.0f} MB")
    if player.replaced_pods:
        parts = [str(player.plan.steps[0]), f"{player.replaced_pods} Pods replaced", parts[1]]
    parts += [f"{front_end.name} has closed" for front_end in front_ends if front_end.has_ever_closed()]
    return ", ".join(parts)
