"""Starts the processes of a plan on loopback, and tells what state they are in.

`KuorumStack` does not fit, because each front-end begins in a cgroup of its own, and its exit status is checked.
"""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from ..support.testbed import Client, Process, Request, Response, apiserver_flags, free_ports, run
from .cgroup import Cgroup
from .failure import TIMEOUT_SECONDS, Failure
from .plan import Plan, Topology

ADMINISTRATOR = "administrator"
# These users may do anything too, but the server takes them for ordinary ones.
TENANT = "tenant"
OPERATOR = "operator"
LEAKER = "leaker"
ORDINARY_USERS = (TENANT, OPERATOR, LEAKER)
UNLOADED_METRIC = re.compile(r"^kuorum_unloaded_resource\{.*\} 1", re.MULTILINE)
# The message for an evicted resource has the same beginning.
UNLOADED_MESSAGE = "a resource does not fit into memory; it is unloaded"


class Server:
    def __init__(self, command: list[str], log: Path) -> None:
        self.name = log.stem
        self.command = command
        self.log = log
        self.start()

    def start(self) -> None:
        self.process = Process(self.command, self.log)
        self.process.name = self.name

    def close(self) -> None:
        self.process.stop()

    def cause_of_death(self) -> str:
        return f"has exited with {self.process.returncode}"

    def check_alive(self) -> None:
        if self.process.has_exited():
            raise Failure(f"{self.name} {self.cause_of_death()}")


class FrontEnd(Server):
    def __init__(self, command: list[str], log: Path, port: int, cgroup: Cgroup) -> None:
        self.port = port
        self.cgroup = cgroup
        super().__init__(cgroup.wrap([*command, f"--secure-port={port}"]), log)

    def cause_of_death(self) -> str:
        return "was killed for exceeding its limit" if self.cgroup.has_killed() else super().cause_of_death()

    def restart(self, stop_signal: signal.Signals) -> None:
        self.check_alive()
        self.process.send_signal(stop_signal)
        try:
            self.process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self.name} still runs {TIMEOUT_SECONDS} s after {stop_signal.name}") from None

        expected_status = 0 if stop_signal == signal.SIGTERM else -stop_signal
        if self.process.returncode != expected_status or self.cgroup.has_killed():
            raise Failure(f"after {stop_signal.name}, {self.name} {self.cause_of_death()}")
        self.start()

    def client(self, token: str = ADMINISTRATOR) -> Client:
        return Client(f"https://127.0.0.1:{self.port}", token)

    def exchange(self, request: Request) -> Response:
        with self.client() as client:
            return client.send(request)

    def passes(self, probe: str) -> bool:
        self.check_alive()
        with suppress(OSError):
            return self.exchange(Request("GET", probe)).status == HTTPStatus.OK
        return False

    def metrics(self) -> str:
        return self.exchange(Request("GET", "/metrics", accept="text/plain")).body.decode()

    def is_closed(self) -> bool:
        return bool(UNLOADED_METRIC.search(self.metrics()))

    def has_ever_closed(self) -> bool:
        return UNLOADED_MESSAGE in self.log.read_text(errors="replace")


@dataclass
class Cluster:
    # In the order of the plan's limits.
    front_ends: list[FrontEnd]
    members: list[Server]

    @property
    def writer(self) -> FrontEnd:
        """The front-end that takes all writes."""
        return self.front_ends[0]

    @property
    def servers(self) -> list[Server]:
        return [*self.front_ends, *self.members]


@contextmanager
def start_cluster(plan: Plan, kuorum: Path, directory: Path, cgroups: list[Cgroup]) -> Iterator[Cluster]:
    """Does not wait until the servers are ready."""
    pki = directory / "pki"
    run(kuorum, "pki", "init", "--dir", pki, "--member=default=127.0.0.1")
    base_port = free_ports()
    cluster = Cluster(front_ends=[], members=[])

    with ExitStack() as stack:
        if plan.topology == Topology.STANDALONE:
            # It syncs, because the pages that it has yet to write count towards its limit.
            role = ["standalone", f"--pki-dir={pki}", *member_flags(plan, directory, "https", base_port)]
        else:
            flags = member_flags(plan, directory, "http", base_port)
            member = [str(kuorum), "storage", "--unsafe-no-fsync=true", *flags]
            cluster.members.append(Server(member, directory / "member.log"))
            stack.callback(cluster.members[0].close)
            role = ["apiserver", f"--storage-servers=http://127.0.0.1:{base_port + 100}", *certificate_flags(pki)]

        command = [str(kuorum), *role, *front_end_flags(plan, directory)]
        for number, cgroup in enumerate(cgroups, 1):
            front_end = FrontEnd(command, directory / f"front-end-{number}.log", base_port + number, cgroup)
            stack.callback(front_end.close)
            cluster.front_ends.append(front_end)
        yield cluster


def member_flags(plan: Plan, directory: Path, scheme: str, base_port: int) -> list[str]:
    return [
        f"--data-dir={directory / 'data'}",
        *([f"--quota-backend-bytes={plan.quota_bytes}"] if plan.quota_bytes else []),
        f"--listen-client-urls={scheme}://127.0.0.1:{base_port + 100}",
        f"--listen-peer-urls={scheme}://127.0.0.1:{base_port + 200}",
    ]


def certificate_flags(pki: Path) -> list[str]:
    return [
        f"--client-ca-file={pki / 'ca.crt'}",
        f"--tls-cert-file={pki / 'apiserver.crt'}",
        f"--tls-private-key-file={pki / 'apiserver.key'}",
    ]


def front_end_flags(plan: Plan, directory: Path) -> list[str]:
    tokens = directory / "tokens.csv"
    users = "".join(f"{user},{user},{user}\n" for user in ORDINARY_USERS)
    tokens.write_text(f'{ADMINISTRATOR},{ADMINISTRATOR},1,"system:masters"\n{users}')
    return [
        *apiserver_flags(directory / "pki/sa.key", public_key=directory / "pki/sa.pub"),
        f"--token-auth-file={tokens}",
        "--authorization-mode=Node,RBAC",
        f"--controllers={'*' if plan.has_controllers else '-*'}",
        # With a second front-end, handing over the watches would take more than a minute.
        "--shutdown-watch-termination-grace-period=0s",
    ]
