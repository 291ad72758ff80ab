"""The servers that the scripts beside this file measure, and the load that they put on them."""

import json
import os
import re
import resource
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from testbed import TOKEN, Client, KuorumStack, Process, Request, Stack, command_of
from testbed.retries import Policy, never

RELEASE = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/kuorum-target")) / "release"
KUORUM = Path(os.environ.get("KUORUM_BIN", RELEASE / "kuorum"))
LOAD = Path(os.environ.get("KUORUM_LOAD", RELEASE / "kuorum-load"))
PORT_SHARING = "--permit-port-sharing"
# A front-end loads the whole store before it is ready.
RESTART_SECONDS = 3600
# With all retries, on a busy machine.
REQUEST_SECONDS = 300
SERVICE_RANGE = "--service-cluster-ip-range=10.0.0.0/16"
PLAIN_FLAGS = ["--disable-admission-plugins=ServiceAccount", SERVICE_RANGE]
# Returns the flags of a configuration, whose files it may write into a server's directory.
Profile = Callable[[Path], list[str]]
ENVIRONMENT = {"KUORUM_BIN": str(KUORUM), "KUORUM_CONTROLLERS": "-*"}


def plain(_: Path) -> list[str]:
    return PLAIN_FLAGS


def run(*command: object) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, env={**os.environ, **ENVIRONMENT}, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def raise_limits() -> None:
    """Allows the processes that this one starts many connections, and a store of 8 GiB."""
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    os.environ["KUORUM_QUOTA_BACKEND_BYTES"] = str(8 << 30)


def duration(seconds: float) -> str:
    unit, factor = ("s", 1.0) if seconds >= 0.9995 else ("ms", 1e3) if seconds >= 0.9995e-3 else ("µs", 1e6)
    return f"{seconds * factor:.3g} {unit}"


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def table(*heads: str) -> None:
    print()
    row(*heads)
    print("|---" * len(heads) + "|")


@dataclass
class Figures:
    """Times are in seconds; `cpu` is that of the servers for one request or event, 0 if they are not known."""

    rate: float
    cpu: float
    p50: float
    p99: float
    response_bytes: float = 0

    @staticmethod
    def of(report: Any) -> "Figures":
        """Reads the JSON report of a load generator."""
        micros = report["server_cpu_us_each"] or 0, report["latency_us"]["p50"], report["latency_us"]["p99"]
        cpu, p50, p99 = (time / 1e6 for time in micros)
        return Figures(report["per_second"], cpu, p50, p99, report["bytes"] / max(report["done"], 1))

    def __str__(self) -> str:
        return f"{self.rate:,.{int(self.rate < 100)}f} /s" + (f", {duration(self.cpu)}" if self.cpu else "")


@dataclass
class Command:
    """How to start a process again."""

    words: list[str]
    directory: Path
    log: Path

    @staticmethod
    def of(pid: int) -> "Command":
        process = Path(f"/proc/{pid}")
        words, log = command_of(pid), (process / "fd/2").readlink()
        return Command(words, (process / "cwd").readlink(), log if log.is_file() else Path(os.devnull))


@dataclass
class Server:
    """Any Kubernetes API server."""

    kubeconfig: Path
    pids: list[int]
    # How many of the first processes are API servers.
    front_ends: int = 1

    @staticmethod
    def parse(argument: str) -> "Server":
        """Reads KUBECONFIG[=PID,PID,...]."""
        kubeconfig, _, pids = argument.partition("=")
        return Server(Path(kubeconfig), [int(pid) for pid in pids.split(",") if pid])

    def load(self, arguments: str) -> Figures:
        """Runs kuorum-load."""
        with tempfile.NamedTemporaryFile() as file:
            pids = [f"--pids={pid}" for pid in self.pids]
            run(LOAD, *arguments.split(), "--quiet", "--kubeconfig", self.kubeconfig, "--json", file.name, *pids)
            report = json.load(file)
        if report["failed"]:
            sys.exit(f"{arguments}: {report['failed']} failed: {report['example_failure']}")
        return Figures.of(report)

    def start_successor(self, index: int, command: Command, environment: dict[str, str]) -> Process:
        """Starts a process that takes the place of another in `pids`."""
        started = Process(command.words, command.log, cwd=command.directory, environment=environment, new_session=True)
        self.pids[index] = started.pid
        return started

    def cpu_seconds(self) -> list[float]:
        stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids)
        return [(int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK") for stat in stats]

    def written_bytes(self) -> int:
        """What all processes have written to disk."""
        return sum(int(re.findall(r"\nwrite_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text())[0]) for pid in self.pids)

    def memory_mb(self) -> list[float]:
        """What each process holds now; pages that several share are divided among them."""
        return self.megabytes("smaps_rollup", "Pss")

    def peak_mb(self) -> list[float]:
        """The largest resident set of each process; the program counts in each."""
        return self.megabytes("status", "VmHWM")

    def megabytes(self, file: str, key: str) -> list[float]:
        return [int(re.findall(rf"\n{key}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text())[0]) * 1024 / 1e6 for pid in self.pids]


def rsa_serving_flags(pki: Path) -> list[str]:
    """Creates a cluster's CA, and a serving certificate with kubeadm's default key."""
    run(KUORUM, "pki", "init", "--dir", pki)
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=kube-apiserver",
        "-addext", "subjectAltName=IP:127.0.0.1,DNS:kubernetes", "-addext", "basicConstraints=CA:FALSE",
        "-CA", pki / "ca.crt", "-CAkey", pki / "ca.key", "-out", pki / "rsa.crt", "-keyout", pki / "rsa.key")
    return [f"--tls-cert-file={pki}/rsa.crt", f"--tls-private-key-file={pki}/rsa.key"]


class OwnServer(Server):
    """A stack that these scripts have started, for a `with` block. It takes TOKEN, and its front-ends come first in `pids`."""

    def __init__(self, stack: Stack, profile: Profile) -> None:
        self.stack = stack
        self.directory = stack.directory
        self.url = stack.url(stack.front_ends[0])
        try:
            stack.up([stack.token_flag(), *profile(self.directory)])
        except BaseException:
            stack.close()
            raise

        self.client = stack.enter_context(self.new_client())
        pids = [stack.pid(name) for name in (*stack.front_ends, *stack.members)]
        super().__init__(self.directory / "kubeconfig-1", pids, len(stack.front_ends))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def new_client(self, policy: Policy = never) -> Client:
        """Returns an administrator's client with connections of its own."""
        return Client(self.url, TOKEN, retries=policy, timeout=REQUEST_SECONDS)

    def start_successor(self, index: int, command: Command, environment: dict[str, str]) -> Process:
        started = self.stack.start(self.stack.front_ends[index], command.words, environment)
        self.pids[index] = started.pid
        return started

    def restart_front_end(self) -> None:
        command = command_of(self.pids[0])
        os.kill(self.pids[0], signal.SIGKILL)
        started = self.stack.start_again(self.stack.front_ends[0], command)
        self.pids[0] = started.pid
        started.wait_until("the front-end is ready", lambda: self.client.attempt(Request("GET", "/readyz")).ok, RESTART_SECONDS)

    def leader(self) -> int:
        """Returns the process of the member that leads."""
        return self.stack.pid(self.stack.leader())


class Cluster(OwnServer):
    """kuorum, by default without controllers."""

    def __init__(self, front_ends: int = 1, *, profile: Profile = plain, binary: Path = KUORUM, controllers: str = "-*",
                 members: int = 3) -> None:
        stack = KuorumStack(binary, front_ends=front_ends, members=members)
        stack.environment["KUORUM_CONTROLLERS"] = controllers
        super().__init__(stack, profile)
