"""The peer of the comparisons: kube-apiserver on three members of etcd, with the settings of `servers.Cluster`.

PEER_APISERVER and PEER_ETCD name the two programs.
"""

import os
import shutil
import ssl
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from servers import (
    KUORUM,
    PLAIN_FLAGS,
    PORT_SHARING,
    OwnServer,
    Profile,
    free_ports,
    launcher,
    plain,
    rsa_serving_flags,
    run,
    token_flag,
)

APISERVER = os.environ.get("PEER_APISERVER", "kube-apiserver")
ETCD = os.environ.get("PEER_ETCD", "etcd")
HAPROXY_TEMPLATE = Path(__file__).resolve().parents[1] / "deploy/local/haproxy.cfg.in"
READY_SECONDS = launcher.START_SECONDS
# envtest's interval, which `start` relies on.
PROBE_SECONDS = 0.1


class Processes(ExitStack):
    """Processes with a temporary directory and a range of ports. They are killed at the end of the `with` block."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="kuorum-measure-")))
        self.base_port = free_ports()
        self.started: dict[str, launcher.Process] = {}

    def start(self, name: str, *command: object) -> int:
        self.started[name] = self.enter_context(launcher.Process(command, self.directory / f"{name}.log"))
        return self.pid(name)

    def start_etcd(self, name: str, program: str | Path, settings: Mapping[str, object]) -> int:
        return self.start(name, *launcher.etcd_command(program, self.directory / name, settings))

    def start_haproxy(self, addresses: Mapping[str, str]) -> None:
        """Balances from the base port to these front-ends, as `deploy/local/up` does."""
        lines, servers = [], []
        for name, address in addresses.items():
            servers += [f"server {name} {address}", f"server unready-{name} {address} backup no-check"]
        for line in HAPROXY_TEMPLATE.read_text().replace("@PORT@", str(self.base_port)).splitlines(keepends=True):
            lines += [line.replace("@SERVERS@", server) for server in servers] if "@SERVERS@" in line else [line]
        file = self.directory / "haproxy.cfg"
        file.write_text("".join(lines))
        self.start("haproxy", shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", file)

    def pid(self, name: str) -> int:
        return self.started[name].pid

    def wait_for(self, name: str, url: str, tls: ssl.SSLContext | None = None) -> bytes:
        """Returns the first successful response of that process."""
        return self.started[name].wait_for_url(url, tls, interval=PROBE_SECONDS)


def member_settings(pki: Path, name: str, url: str, peer_urls: Mapping[str, str]) -> dict[str, object]:
    tls = {
        "cert-file": f"{pki}/{name}.crt",
        "key-file": f"{pki}/{name}.key",
        "trusted-ca-file": f"{pki}/ca.crt",
        "client-cert-auth": True,
    }
    return {
        **launcher.etcd_settings(name, url, peer_urls),
        "client-transport-security": tls,
        "peer-transport-security": tls,
        "quota-backend-bytes": 8 << 30,
        "log-level": "error",
    }


class Etcd:
    """Three members with mutual TLS and kuorum's quota. They are healthy when the constructor returns."""

    def __init__(self, processes: Processes) -> None:
        self.processes, self.pki = processes, processes.directory / "pki/store"
        ports = {f"etcd-{number}": processes.base_port + number for number in (1, 2, 3)}
        self.urls = {name: f"https://127.0.0.1:{port + 100}" for name, port in ports.items()}
        self.peer_urls = {name: f"https://127.0.0.1:{port + 200}" for name, port in ports.items()}
        run(KUORUM, "pki", "init", "--dir", self.pki.parent, *(f"--member={name}=127.0.0.1" for name in ports))
        self.pids = [
            processes.start_etcd(name, ETCD, member_settings(self.pki, name, url, self.peer_urls))
            for name, url in self.urls.items()
        ]
        for name in ports:
            self.get(name, "/health")

    def get(self, name: str, path: str) -> bytes:
        tls = ssl.create_default_context(cafile=self.pki / "ca.crt")
        tls.load_cert_chain(self.pki / "front-end.crt", self.pki / "front-end.key")
        return self.processes.wait_for(name, self.urls[name] + path, tls)


class Peer(OwnServer):
    """Has the files and ports of a `Cluster`, and the kube-apiservers come first in `pids`."""

    def __init__(
        self, processes: Processes, rsa: bool, port_sharing: bool, profile: Profile, front_ends: int = 1
    ) -> None:
        self.processes, self.directory, self.etcd = processes, processes.directory, Etcd(processes)
        self.base_port, self.pki = processes.base_port, self.directory / "pki"
        self.tls = ssl.create_default_context(cafile=self.pki / "ca.crt")
        serving = [f"--tls-cert-file={self.pki}/apiserver.crt", f"--tls-private-key-file={self.pki}/apiserver.key"]
        self.url = f"https://127.0.0.1:{self.base_port + 1}"
        flags = cluster_flags(self.pki, self.etcd.urls.values(), profile(self.directory))
        flags += [token_flag(self.directory), *(rsa_serving_flags(self.pki) if rsa else serving)]
        self.flags = flags + [PORT_SHARING] * port_sharing

        numbers = range(1, front_ends + 1)
        pids = [self.start_apiserver(number) for number in numbers]
        # `measure` names a column after the kubeconfig.
        super().__init__(self.directory / "kube-apiserver", [*pids, *self.etcd.pids], front_ends)
        self.connect("kube-apiserver", self.base_port + 1, self.kubeconfig)

        processes.start_haproxy({f"apiserver-{number}": f"127.0.0.1:{self.base_port + number}" for number in numbers})
        self.connect("haproxy", self.base_port, self.directory / "kubeconfig")

    def start_apiserver(self, number: int) -> int:
        """Returns its process once it is ready."""
        name = "kube-apiserver" if number == 1 else f"kube-apiserver-{number}"
        port = self.base_port + number
        pid = self.processes.start(name, APISERVER, *standalone_flags(self.pki, port), *self.flags)
        self.processes.wait_for(name, f"https://127.0.0.1:{port}/readyz", self.tls)
        return pid

    def connect(self, name: str, port: int, kubeconfig: Path) -> None:
        """Writes a kubeconfig for that process once it is ready."""
        url = f"https://127.0.0.1:{port}"
        self.processes.wait_for(name, f"{url}/readyz", self.tls)
        run(KUORUM, "kubeconfig", "--pki-dir", self.pki, "--server", url, "--output", kubeconfig)

    def restart_front_end(self) -> float:
        self.processes.started["kube-apiserver"].stop()
        began = time.monotonic()
        self.pids[0] = self.start_apiserver(1)
        return time.monotonic() - began

    def leader(self) -> int:
        leaders = (name for name in self.etcd.urls if b"\netcd_server_is_leader 1" in self.etcd.get(name, "/metrics"))
        return self.processes.pid(next(leaders))


def cluster_flags(pki: Path, member_urls: Iterable[str], profile_flags: Iterable[str] = PLAIN_FLAGS) -> list[str]:
    return [
        *profile_flags,
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        f"--etcd-servers={','.join(member_urls)}",
        f"--etcd-cafile={pki}/store/ca.crt",
        f"--etcd-certfile={pki}/store/front-end.crt",
        f"--etcd-keyfile={pki}/store/front-end.key",
    ]


def standalone_flags(pki: Path, port: int, address: str = "127.0.0.1") -> list[str]:
    return [
        *launcher.apiserver_flags(pki / "sa.key", public_key=pki / "sa.pub", address=address),
        f"--secure-port={port}",
        "--allow-privileged=true",
        f"--client-ca-file={pki}/ca.crt",
    ]


@contextmanager
def running_peer(
    front_ends: int = 1, *, rsa: bool = False, port_sharing: bool = False, profile: Profile = plain
) -> Iterator[Peer]:
    with Processes() as processes:
        yield Peer(processes, rsa, port_sharing, profile, front_ends)
