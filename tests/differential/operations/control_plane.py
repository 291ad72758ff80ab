"""An etcd and a kube-apiserver on loopback, or kuorum under those names. Both get the same command lines."""

import secrets
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from ...support.launcher import Process, apiserver_flags, etcd_command, free_port
from ..client import Request, Server, SetupError
from ..documents import Json
from ..launch import COMMON_FLAGS, ENVIRONMENT, run, single_member, wait_until_ready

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
            *apiserver_flags(key),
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
        """Runs the API server with these flags after the common ones, and with an empty log."""
        self.log.unlink(missing_ok=True)
        with (
            self._running([self.kube_apiserver, *self.flags, *flags], self.log) as process,
            closing(Server(f"https://127.0.0.1:{self.port}", self.token)) as server,
        ):
            wait_until_ready(process, server)
            yield server

    def _start_etcd(self, etcd: str) -> None:
        settings = single_member(self.etcd_url) | {"max-request-bytes": 1_900_000}
        command = etcd_command(etcd, self.directory / "etcd", settings)
        process = self.enter_context(self._running(command, self.directory / "etcd.log"))
        process.wait_for_url(f"{self.etcd_url}/health")

    def _running(self, command: list[str], log: Path) -> Process:
        return Process(command, log, environment=ENVIRONMENT | {"KUORUM_EMULATED_VERSION": self.release})


def require(server: Server, request: Request) -> Json:
    """Returns the response's body, which must be a success."""
    response = server.send(request)
    if not response.ok:
        raise SetupError(f"{request.method} {request.path} got {response.code} {response.raw!r}")
    return response.json
