"""An etcd and a kube-apiserver on loopback, or kuorum under those names. Both get the same command lines."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from ...support.testbed import TOKEN, EnvtestStack, apiserver_flags, free_port, run
from ..documents import Json
from ..launch import COMMON_FLAGS, ENVIRONMENT, wait_until_ready
from ..server import Server

# What was seen, by its subject.
Observations = dict[str, Json]


class ControlPlane(EnvtestStack):
    """The store keeps its data from one start of the API server to the next, until the `with` block ends."""

    def __init__(self, kube_apiserver: str, etcd: str, release: str) -> None:
        super().__init__()
        self.kube_apiserver = kube_apiserver
        self.release = release
        self.environment = ENVIRONMENT | {"KUORUM_EMULATED_VERSION": release}
        self.log = self.directory / "kube-apiserver.log"
        self.port = free_port()

        key = self.new_key("signing.key")
        self.flags = [
            *COMMON_FLAGS,
            f"--secure-port={self.port}",
            *self.front_end_flags(),
            self.token_flag(),
            *apiserver_flags(key),
        ]
        self.start_etcd(etcd, {"max-request-bytes": 1_900_000})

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
            self.start("kube-apiserver", [self.kube_apiserver, *self.flags, *flags]) as process,
            closing(Server(f"https://127.0.0.1:{self.port}", TOKEN)) as server,
        ):
            wait_until_ready(process, server)
            yield server
