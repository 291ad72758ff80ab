"""What the stacks of kuorum and of kube-apiserver have in common: the names, ports and files of `deploy/local/up`."""

import ssl
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path

from .client import fetch, tls_context
from .commands import component_command
from .process import START_SECONDS, run
from .processes import PROBE_SECONDS, Processes
from .wait import until

LOCAL = Path(__file__).resolve().parents[3] / "deploy/local"
BALANCER = "haproxy"


class Stack(Processes, ABC):
    """Members, front-ends and a load balancer. Nothing runs before `up`, so that a caller can first write files."""

    def __init__(
        self, kuorum: str | Path, *, front_ends: int = 1, members: int = 3, directory: Path | None = None
    ) -> None:
        """Each stack needs `kuorum`, for its certificates and kubeconfigs."""
        super().__init__(directory)
        self.kuorum = kuorum
        self.pki = self.directory / "pki"
        self.front_ends = [f"apiserver-{number}" for number in range(1, front_ends + 1)]
        self.members = [f"storage-{number}" for number in range(1, members + 1)]

    @abstractmethod
    def up(self, flags: Sequence[str] = ()) -> None:
        """Gives each front-end the flags, and returns when all servers are ready.

        The directory then has `kubeconfig` for the balancer, and `kubeconfig-1` and so on for the front-ends.
        """

    def url(self, name: str) -> str:
        if name in self.members:
            return self._loopback(101 + self.members.index(name))
        return self._loopback([BALANCER, *self.front_ends].index(name))

    def peer_url(self, member: str) -> str:
        return self._loopback(201 + self.members.index(member))

    def store_tls(self) -> ssl.SSLContext:
        return tls_context(self.pki / "store/operator")

    def store_flags(self, *members: str) -> list[str]:
        """Connects `kuorum ctl` or etcdctl to these members, or else to all."""
        store = self.pki / "store"
        urls = ",".join(map(self.url, members or self.members))
        identity = [f"--cert={store}/operator.crt", f"--key={store}/operator.key"]
        return [f"--endpoints={urls}", f"--cacert={store}/ca.crt", *identity]

    def leader(self) -> str:
        """Waits until there is one."""
        tls = self.store_tls()

        def leads(member: str) -> bool:
            return b"\netcd_server_is_leader 1" in fetch(f"{self.url(member)}/metrics", tls).body

        return until(
            "a member leads", lambda: next(filter(leads, self.members), None), START_SECONDS, interval=PROBE_SECONDS
        )

    def write_kubeconfig(self, file_name: str, server: str, *identity: str) -> Path:
        """The user is an administrator, unless there are flags of `kuorum kubeconfig` that name another."""
        file = self.directory / file_name
        file.unlink(missing_ok=True)
        run(self.kuorum, "kubeconfig", "--pki-dir", self.pki, "--server", self.url(server), "--output", file, *identity)
        return file

    def scheduler_command(self, program: str | Path) -> list[str]:
        return self._component_command("kube-scheduler", program)

    def controller_manager_command(self, program: str | Path) -> list[str]:
        """The controllers have their usual identities."""
        return [
            *self._component_command("kube-controller-manager", program),
            "--use-service-account-credentials",
            f"--root-ca-file={self.pki}/ca.crt",
            f"--flex-volume-plugin-dir={self.directory}/plugins",
            # Simulated nodes send no regular heartbeats.
            "--node-monitor-grace-period=1h",
        ]

    def _component_command(self, name: str, program: str | Path) -> list[str]:
        kubeconfig = self.write_kubeconfig(f"{name}.kubeconfig", self.front_ends[0], f"--user=system:{name}")
        return component_command(program, kubeconfig)

    def _loopback(self, offset: int) -> str:
        return f"https://127.0.0.1:{self.base_port + offset}"
