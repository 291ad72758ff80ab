"""The stacks of etcd and kube-apiserver. kuorum also starts under these two names, and then gets the same settings."""

import json
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from .commands import apiserver_flags
from .ports import free_port
from .process import run
from .processes import Processes
from .stack import BALANCER, LOCAL, Stack

Settings = Mapping[str, object]


class UpstreamStack(Stack):
    """Has mutual TLS and the quota of kuorum's benchmarks. A change here changes what they compare kuorum with."""

    # The caller may name other programs before `up`.
    etcd: str | Path = "etcd"
    kube_apiserver: str | Path = "kube-apiserver"

    def up(self, flags: Sequence[str] = ()) -> None:
        self.start_members()
        self.start_front_ends(flags)

    def start_members(self) -> None:
        members = [f"--member={name}={self._host(name)}" for name in self.members]
        run(
            self.kuorum,
            "pki",
            "init",
            "--dir",
            self.pki,
            *members,
            *{f"--san={self._host(name)}" for name in self.front_ends},
        )

        peer_urls = {name: self.peer_url(name) for name in self.members}
        for name in self.members:
            _start_etcd(self, name, self.etcd, {**_urls(name, self.url(name), peer_urls), **self.member_settings(name)})
        for name in self.members:
            self.wait_for(name, f"{self.url(name)}/health", self.store_tls())

    def start_front_ends(self, flags: Sequence[str]) -> None:
        for number, name in enumerate(self.front_ends, 1):
            self.start(name, [self.kube_apiserver, *self.front_end_flags(name), *flags])
            self.wait_for(name, f"{self.url(name)}/readyz")
            self.write_kubeconfig(f"kubeconfig-{number}", name)

        self._start_balancer()
        self.write_kubeconfig("kubeconfig", BALANCER)

    def member_settings(self, name: str) -> Settings:
        tls = {
            "cert-file": f"{self.pki}/store/{name}.crt",
            "key-file": f"{self.pki}/store/{name}.key",
            "trusted-ca-file": f"{self.pki}/store/ca.crt",
            "client-cert-auth": True,
        }
        return {
            "client-transport-security": tls,
            "peer-transport-security": tls,
            "quota-backend-bytes": 8 << 30,
            "log-level": "error",
        }

    def members_of(self, front_end: str) -> list[str]:
        """Returns the members that a front-end knows."""
        return self.members

    def front_end_flags(self, name: str) -> list[str]:
        pki = self.pki
        return [
            *apiserver_flags(pki / "sa.key", public_key=pki / "sa.pub", address=self._host(name)),
            f"--secure-port={urlsplit(self.url(name)).port}",
            f"--tls-cert-file={pki}/apiserver.crt",
            f"--tls-private-key-file={pki}/apiserver.key",
            f"--client-ca-file={pki}/ca.crt",
            "--allow-privileged=true",
            "--authorization-mode=Node,RBAC",
            "--enable-admission-plugins=NodeRestriction",
            f"--etcd-servers={','.join(map(self.url, self.members_of(name)))}",
            f"--etcd-cafile={pki}/store/ca.crt",
            f"--etcd-certfile={pki}/store/front-end.crt",
            f"--etcd-keyfile={pki}/store/front-end.key",
        ]

    def _start_balancer(self) -> None:
        """Fills in the template as `deploy/local/up` does."""
        servers = []
        for name in self.front_ends:
            address = urlsplit(self.url(name)).netloc
            servers += [f"server {name} {address}", f"server unready-{name} {address} backup no-check"]

        lines = []
        for line in (LOCAL / "haproxy.cfg.in").read_text().replace("@PORT@", str(self.base_port)).splitlines(True):
            lines += [line.replace("@SERVERS@", server) for server in servers] if "@SERVERS@" in line else [line]
        file = self.directory / "haproxy.cfg"
        file.write_text("".join(lines))

        self.start(BALANCER, [shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", file])
        self.wait_for(BALANCER, f"{self.url(BALANCER)}/readyz")

    def _host(self, name: str) -> str:
        return str(urlsplit(self.url(name)).hostname)


class EnvtestStack(Processes):
    """One etcd without TLS, on which the caller starts API servers, as controller-runtime's envtest does."""

    def __init__(self, directory: Path | None = None) -> None:
        super().__init__(directory)
        self.etcd_url = f"http://127.0.0.1:{free_port()}"

    def start_etcd(self, program: str | Path, settings: Mapping[str, object] = {}) -> None:
        """Returns when it is healthy."""
        urls = _urls("default", self.etcd_url, {"default": f"http://127.0.0.1:{free_port()}"})
        _start_etcd(self, "etcd", program, {**urls, **settings})
        self.wait_for("etcd", f"{self.etcd_url}/health")

    def front_end_flags(self) -> list[str]:
        """The API server makes its own serving certificate."""
        return [f"--etcd-servers={self.etcd_url}", f"--cert-dir={self.directory}/certificates"]


def _urls(name: str, client_url: str, peer_urls: Mapping[str, str]) -> Settings:
    """Returns the settings of one member of a new cluster. `peer_urls` has every member, by name."""
    return {
        "name": name,
        "listen-client-urls": client_url,
        "advertise-client-urls": client_url,
        "listen-peer-urls": peer_urls[name],
        "initial-advertise-peer-urls": peer_urls[name],
        "initial-cluster": ",".join(f"{member}={url}" for member, url in peer_urls.items()),
    }


def _start_etcd(processes: Processes, name: str, program: str | Path, settings: Settings) -> None:
    file = processes.directory / f"{name}.json"
    file.write_text(json.dumps({"data-dir": str(processes.directory / name), **settings}))
    processes.start(name, [program, "--config-file", file])
