"""The steps, with the most important first, and what each needs."""

import argparse
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from aging.control_plane import COMPONENTS
from large.subject import ETCD_TOOLS

from suite import headlines, limits, reliability, setup, size
from suite.results import Block, Failure, Outcome
from suite.runner import Runner, tool
from suite.setup import SERVERS

Measure = Callable[[Runner], Iterable[Block]]


@dataclass
class Step:
    measure: Measure
    # Servers, tools, and options by their flags.
    needs: list[str]

    def missing(self, options: argparse.Namespace) -> list[str]:
        return [need for need in [*self.needs, "--binary"] if not is_given(need, options)]

    def run(self, options: argparse.Namespace, logs: Path) -> Outcome:
        outcome = Outcome(setup.describe(self.needs, options.binary, options))
        try:
            with Runner(options, logs) as runner:
                outcome.blocks.extend(self.measure(runner))
                runner.check()
        except Failure as failure:
            outcome.failure = str(failure)
        if setup.digests(self.needs) != outcome.setup.sha256:
            raise Failure("a server's binary was replaced during the step")
        return outcome


def is_given(need: str, options: argparse.Namespace) -> bool:
    if need.startswith("--"):
        return getattr(options, need[2:].replace("-", "_")) is not None
    programs = {**SERVERS, **COMPONENTS, **ETCD_TOOLS}
    return bool(shutil.which(programs[need])) if need in programs else tool(options, need).exists()


def benchmark(command: str) -> Measure:
    return lambda runner: runner.benchmark(*command.split())


ALONE = ["kuorum", "kuorum-load"]
BESIDE_PEER = [*SERVERS, "kuorum-load"]
SIZE_TOOLS = ["kuorum-etcd-snapshot", *ETCD_TOOLS, *COMPONENTS]
STEPS = {
    "start": Step(benchmark("start"), [*SERVERS]),
    "production": Step(benchmark("measure --production --peer --rows traffic"), BESIDE_PEER),
    "scalability": Step(benchmark("scalability --peer"), [*SERVERS]),
    "pod-cpu": Step(benchmark("pod-cpu --peer"), [*SERVERS, *COMPONENTS]),
    "crds": Step(lambda runner: runner.benchmark("crds", runner.options.crds), [*SERVERS, "--crds"]),
    "failover": Step(reliability.failover, ["kuorum", "torture"]),
    "upgrade": Step(reliability.upgrade, ["kuorum", "torture", "kuorum-previous"]),
    "torture": Step(reliability.torture, ["kuorum", "torture", "kuorum-previous"]),
    "limits": Step(lambda runner: limits.measure(runner, runner.options.nodes), ALONE),
    "size": Step(lambda runner: size.measure(runner, runner.options.pods), ["kuorum", *SIZE_TOOLS]),
    "latency": Step(benchmark("measure --peer --rows latency"), BESIDE_PEER),
    "lone": Step(benchmark("lone --peer"), [*BESIDE_PEER, "kuorum-floor"]),
    "pod-memory": Step(benchmark("measure --production --rows pod-memory"), ALONE),
    "peer-limits": Step(lambda runner: limits.measure(runner, runner.options.peer_nodes, "--peer"), BESIDE_PEER),
    "peer-size": Step(lambda runner: size.measure(runner, runner.options.peer_pods, "--peer"), [*SERVERS, *SIZE_TOOLS]),
    "conformance": Step(reliability.conformance, ["kuorum", "e2e.test", "ginkgo", "--kubeconfig"]),
}
# The manual shows no result of these steps, so they only run a command.
UNPUBLISHED = {
    "traffic": "benches/measure --peer --rows traffic",
    "faults": "benches/faults --jobs 5 --allow-worse",
    "simulation": "make simulate SEEDS={seeds} ARGS=",
    "fuzz": "make fuzz SECONDS={fuzz_seconds}",
}


def run_step(name: str, options: argparse.Namespace, logs: Path) -> Outcome:
    """Repeats a step that has headlines. One failed run fails the step, so that no median hides a failure."""
    count = options.runs if headlines.of_step(name) else 1
    runs = []
    for number in range(1, count + 1):
        directory = logs / f"run-{number}"
        directory.mkdir()
        outcome = STEPS[name].run(options, directory)
        if outcome.failure:
            return outcome
        runs.append(outcome)
    return headlines.combine(name, runs)
