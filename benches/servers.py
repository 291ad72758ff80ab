"""The servers that the scripts beside this file measure, and the load that they put on them."""

import json
import os
import re
import resource
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests/support"))
import launcher as launcher
from launcher import LocalCluster as LocalCluster
from launcher import free_ports as free_ports

RELEASE = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/kuorum-target")) / "release"
KUORUM = Path(os.environ.get("KUORUM_BIN", RELEASE / "kuorum"))
LOAD = Path(os.environ.get("KUORUM_LOAD", RELEASE / "kuorum-load"))
PORT_SHARING = "--permit-port-sharing"
TOKEN = "measure"
# A front-end loads the whole store before it is ready.
RESTART_SECONDS = 3600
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
        words, log = launcher.command_of(pid), (process / "fd/2").readlink()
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

    def start_first(self, command: Command, environment: dict[str, str]) -> launcher.Process:
        """Starts the successor of the first process."""
        return self.start_successor(0, command, environment)

    def start_successor(self, index: int, command: Command, environment: dict[str, str]) -> launcher.Process:
        """Starts a process that takes the place of another in `pids`."""
        started = launcher.Process(command.words, command.log, cwd=command.directory, environment=environment, new_session=True)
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


def token_flag(directory: Path) -> str:
    """Makes TOKEN an administrator's."""
    tokens = directory / "tokens.csv"
    tokens.write_text(f'{TOKEN},measure,measure,"system:masters"\n')
    return f"--token-auth-file={tokens}"


def rsa_serving_flags(pki: Path) -> list[str]:
    """Creates a cluster's CA, and a serving certificate with kubeadm's default key."""
    run(KUORUM, "pki", "init", "--dir", pki)
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=kube-apiserver",
        "-addext", "subjectAltName=IP:127.0.0.1,DNS:kubernetes", "-addext", "basicConstraints=CA:FALSE",
        "-CA", pki / "ca.crt", "-CAkey", pki / "ca.key", "-out", pki / "rsa.crt", "-keyout", pki / "rsa.key")
    return [f"--tls-cert-file={pki}/rsa.crt", f"--tls-private-key-file={pki}/rsa.key"]


class OwnServer(Server):
    """A server that these scripts have started, and that takes TOKEN."""

    directory: Path
    url: str
    tls: ssl.SSLContext

    def request(self, path: str, body: Any = None, method: str | None = None) -> bytes:
        """By default a POST if there is a body. A PATCH is a merge patch."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, context=self.tls) as answer:
            return answer.read()

    def restart_front_end(self) -> float:
        """Returns the seconds from its start until it is ready."""
        raise NotImplementedError


class Cluster(OwnServer):
    """Front-ends, by default without controllers, and members, for a `with` block. The front-ends come first in `pids`."""

    def __init__(self, front_ends: int = 1, *, rsa: bool = False, port_sharing: bool = False, profile: Profile = plain,
                 binary: Path = KUORUM, controllers: str = "-*", members: int = 3) -> None:
        """`rsa` chooses the serving key. `port_sharing` applies if this release of kuorum has it."""
        self.directory = Path(tempfile.mkdtemp(prefix="kuorum-measure-"))
        port = self.base_port = free_ports()
        self.url = f"https://127.0.0.1:{port + 1}"
        self.tls = ssl._create_unverified_context()
        flags = [token_flag(self.directory), *profile(self.directory)]
        if rsa:
            flags += rsa_serving_flags(self.directory / "pki")
        if port_sharing and PORT_SHARING in run(KUORUM, "apiserver", "--help"):
            flags.append(f"{PORT_SHARING}=true")
        self.processes = LocalCluster(self.directory, base_port=port, members=members, front_ends=front_ends, flags=flags,
                                      environment=ENVIRONMENT | {"KUORUM_BIN": str(binary), "KUORUM_CONTROLLERS": controllers})
        files = sorted(self.directory.glob("*-[0-9].pid"))
        super().__init__(self.directory / "kubeconfig-1", [int(file.read_text()) for file in files], front_ends)

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.processes.stop(purge=True)

    def start_successor(self, index: int, command: Command, environment: dict[str, str]) -> launcher.Process:
        started = super().start_successor(index, command, environment)
        (self.directory / f"apiserver-{index + 1}.pid").write_text(str(started.pid))
        return started

    def restart_front_end(self) -> float:
        """Returns the seconds from its start until it is ready."""
        command = Command.of(self.pids[0])
        launcher.terminate(self.pids[0])
        process, began = self.start_first(command, {}), time.monotonic()
        process.wait_until("the front-end is ready", self.is_ready, RESTART_SECONDS)
        return time.monotonic() - began

    def is_ready(self) -> bool:
        try:
            self.request("/readyz")
            return True
        except OSError:
            return False

    def leader(self) -> int:
        """Returns the process of the member that leads."""
        store = self.directory / "pki/store"
        statuses = run(KUORUM, "ctl", "--cacert", store / "ca.crt", "--cert", store / "operator.crt", "--key", store / "operator.key",
                       "--endpoints", f"https://127.0.0.1:{self.base_port + 101}", "--write-out", "json", "status", "--cluster")
        members = (entry["Status"] for entry in json.loads(statuses))
        name = next(status["member"]["name"] for status in members if status["member"]["ID"] == status["leader"])
        return self.processes.pid(name)

    def wait_until_served(self, path: str) -> None:
        """A CRD is established after its creation has returned."""

        def is_served() -> bool:
            try:
                self.request(path)
                return True
            except urllib.error.HTTPError as error:
                if error.code != 404:
                    raise
                return False

        launcher.until(f"{path} is served", is_served, interval=0.002)

    def define(self, numbers: range) -> None:
        """Adds custom kinds of twenty fields, ten to a group, and makes an object of the last."""
        spec = {"type": "object", "properties": {f"field{i}": {"type": "string"} for i in range(20)}}
        schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}

        def one(number: int) -> str:
            group = f"g{number // 10}.bench.test"
            self.request("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
                "metadata": {"name": f"k{number}s.{group}"},
                "spec": {"group": group, "scope": "Cluster", "names": {"plural": f"k{number}s", "kind": f"K{number}"},
                         "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}})
            return f"{group}/v1"

        with ThreadPoolExecutor(8) as clients:
            *_, version = clients.map(one, numbers)
        self.wait_until_served(f"/apis/{version}/k{numbers[-1]}s")
        self.request(f"/apis/{version}/k{numbers[-1]}s", {"apiVersion": version, "kind": f"K{numbers[-1]}", "metadata": {"name": "a"}})
