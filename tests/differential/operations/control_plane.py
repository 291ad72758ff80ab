"""An etcd and a kube-apiserver on loopback, or kuorum under those names. Both get the same command lines."""

import json
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from ..client import Request, Server, SetupError
from ..documents import Json
from ..launch import COMMON_FLAGS, START_SECONDS, free_port, run

# What was seen, by its subject.
Observations = dict[str, Json]


class ControlPlane(ExitStack):
    """The store keeps its data from one start of the API server to the next, until the `with` block ends."""

    def __init__(self, kube_apiserver: str, etcd: str, release: str) -> None:
        super().__init__()
        self.kube_apiserver = kube_apiserver
        self.release = release
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.log = self.directory / "kube-apiserver.log"
        self.etcd_url = f"http://127.0.0.1:{free_port()}"
        self.port = free_port()
        self.token = secrets.token_hex()

        key = self.new_key("signing.key")
        tokens = self.write("tokens", f"{self.token},admin,admin,system:masters\n")
        self.flags = [
            *COMMON_FLAGS,
            f"--secure-port={self.port}",
            f"--etcd-servers={self.etcd_url}",
            f"--cert-dir={self.directory / 'certificates'}",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
        ]
        self._start_etcd(etcd)

    def write(self, name: str, content: str) -> Path:
        path = self.directory / name
        path.write_text(content)
        return path

    def new_key(self, name: str) -> Path:
        return self.write(name, run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout"))

    @contextmanager
    def serving(self, *flags: str) -> Iterator[Server]:
        """Runs the API server with these flags after the common ones."""
        with (
            self._running([self.kube_apiserver, *self.flags, *flags], self.log) as process,
            closing(Server(f"https://127.0.0.1:{self.port}", self.token)) as server,
        ):
            server.wait_until(
                "the server is ready", lambda _: process.poll() is not None or server.get("/readyz").ok, START_SECONDS
            )
            if process.poll() is not None:
                raise SetupError(f"{self.kube_apiserver} did not start:\n{self.log.read_text()[-1500:]}")
            yield server

    def _start_etcd(self, etcd: str) -> None:
        peer_url = f"http://127.0.0.1:{free_port()}"
        settings = {
            "name": "default",
            "data-dir": str(self.directory / "etcd"),
            "listen-client-urls": self.etcd_url,
            "advertise-client-urls": self.etcd_url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
            "initial-cluster": f"default={peer_url}",
            "max-request-bytes": 1_900_000,
        }
        file = self.write("etcd.json", json.dumps(settings))
        self.enter_context(self._running([etcd, f"--config-file={file}"], self.directory / "etcd.log"))

    @contextmanager
    def _running(self, command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
        environment = {"GOGC": "400", "RUST_MIN_STACK": str(16 << 20), "KUORUM_EMULATED_VERSION": self.release}
        with (
            log.open("w") as output,
            subprocess.Popen(command, stdout=output, stderr=output, env=os.environ | environment) as process,
        ):
            try:
                yield process
            finally:
                process.kill()


def require(server: Server, request: Request) -> Json:
    """Returns the response's body, which must be a success."""
    response = server.send(request)
    if not response.ok:
        raise SetupError(f"{request.method} {request.path} got {response.code} {response.raw!r}")
    return response.json
