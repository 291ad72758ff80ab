"""The steps, with the most important first, and what each needs."""

import argparse
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from suite import performance, reliability, setup
from suite.results import Block, Failure, Outcome
from suite.runner import Runner, tool
from suite.setup import SERVERS

Measure = Callable[[Runner], Iterable[Block]]


@dataclass
class Step:
    measure: Measure
    # Servers, tools, and options by their flags.
    needs: list[str]
    # How the measured program is built, if it is not KUORUM_BIN.
    binary: str | None = None

    def missing(self, options: argparse.Namespace) -> list[str]:
        needs = self.needs if self.binary else [*self.needs, "--binary"]
        return [need for need in needs if not is_given(need, options)]

    def run(self, options: argparse.Namespace, logs: Path) -> Outcome:
        outcome = Outcome(setup.describe(self.needs, self.binary or options.binary, options))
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
    return bool(shutil.which(SERVERS[need])) if need in SERVERS else tool(options, need).exists()


def benchmark(command: str) -> Measure:
    return lambda runner: runner.benchmark(*command.split())


ALONE = ["kuorum", "kuorum-load"]
BESIDE_PEER = [*SERVERS, "kuorum-load"]
TOOLS = "`benches/build-tools`"
STEPS = {
    "start": Step(benchmark("start"), [*SERVERS]),
    "production": Step(benchmark("measure --production --peer --rows traffic"), BESIDE_PEER),
    "traffic": Step(benchmark("measure --peer --rows traffic"), BESIDE_PEER),
    "crds": Step(lambda runner: runner.benchmark("crds", runner.options.crds), [*SERVERS, "--crds"]),
    "failover": Step(reliability.failover, ["kuorum", "torture"]),
    "faults": Step(benchmark("faults --jobs 5 --allow-worse"), [*SERVERS, "mock-dependencies"]),
    "upgrade": Step(reliability.upgrade, ["kuorum", "torture", "kuorum-previous"]),
    "torture": Step(reliability.torture, ["kuorum", "torture", "kuorum-previous"]),
    "simulation": Step(reliability.simulation, ["simulate"], TOOLS),
    "fuzz": Step(reliability.fuzz, ["fuzz", "corpus"], TOOLS),
    "stages": Step(benchmark("stages"), ALONE),
    "limits": Step(lambda runner: performance.limits(runner, runner.options.nodes), ALONE),
    "latency": Step(benchmark("measure --peer --rows latency"), BESIDE_PEER),
    "pod-memory": Step(benchmark("measure --production --rows pod-memory"), ALONE),
    "secret-writes": Step(benchmark("measure --production --peer --rows secret-writes"), BESIDE_PEER),
    "throughput": Step(benchmark("measure --peer --rows throughput --rounds 1"), BESIDE_PEER),
    "etcd": Step(benchmark("compare-etcd"), ["kuorum", "etcd", "kuorum-store-load"]),
    "peer-limits": Step(lambda runner: performance.limits(runner, runner.options.peer_nodes, "--peer"), BESIDE_PEER),
    "scale": Step(benchmark("scale watchers definitions front-ends values"), ALONE),
    "tenants": Step(benchmark("tenants --seconds 20"), ALONE),
    "backup": Step(performance.backup, [*ALONE, "kuorum-store-fill"]),
    "import": Step(performance.importing, ["kuorum", "kuorum-etcd-snapshot"]),
    "fairness": Step(benchmark("fairness"), ALONE),
    "fair-share": Step(benchmark("tenants --fair-share"), ALONE),
    "objects": Step(performance.objects, ALONE),
    "extensions": Step(benchmark("extensions"), ALONE),
    "controllers": Step(benchmark("controllers --rounds 1"), [*SERVERS]),
    "criterion": Step(performance.criterion, ["criterion"], TOOLS),
    "conformance": Step(reliability.conformance, ["kuorum", "e2e.test", "ginkgo", "--kubeconfig"]),
    "build": Step(performance.build, ["--build-minutes"], "`make build`"),
}
