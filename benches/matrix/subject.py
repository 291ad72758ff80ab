"""A cluster under measurement, and what a cell can do with it."""

import itertools
import subprocess
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from http import HTTPStatus
from http.client import HTTPResponse
from typing import Any, NamedTuple

from servers import KUORUM, Cluster
from testbed import Bulk, Request, RequestFailed, Response, SetupError, until

from matrix import clock
from matrix.backend import Backend
from matrix.flags import DEVELOPER
from matrix.kinds import Kind
from matrix.objects import SHARED, manifest, merged, name_for

# Concurrent writes share Raft entries, which makes filling a cluster several times as fast.
BULK_CONNECTIONS = 64
WAIT_SECONDS = 20


class Sample(NamedTuple):
    cpu_seconds: float
    result_bytes: float


class Cell(NamedTuple):
    # The operation as `inventory` names it, and optionally a colon and the case.
    name: str
    # Prepares the operation, performs it once within `Subject.measured`, and removes what it has created.
    run: Callable[["Subject"], None]


class Subject:
    def __init__(self, cluster: Cluster, backend: Backend) -> None:
        self.cluster = cluster
        self.backend = backend
        self.client = cluster.client
        self.numbers = itertools.count()

        self.kinds: dict[str, Kind] = {}
        # A reference to the owner of all objects.
        self.owner: Any = None
        # The revision before the background was written.
        self.first_revision = ""

        self.idle_per_second = 0.0
        self.result_bytes = 0
        self.samples: list[Sample] = []

    @contextmanager
    def measured(self) -> Iterator[None]:
        """Adds a sample of the block, and of what the servers go on to do after it."""
        self.result_bytes = 0
        stopwatch = clock.Stopwatch(self.cluster.pids)
        yield
        self.samples.append(Sample(stopwatch.read(self.idle_per_second), self.result_bytes))

    def new_word(self) -> str:
        """Sorts after the backgrounds' names, so that a search in their order does not end early."""
        return f"trial-{next(self.numbers):06}"

    def path(self, resource: str, word: str = SHARED, namespace: str = SHARED) -> str:
        kind = self.kinds[resource]
        return f"{kind.collection(namespace)}/{name_for(kind, word)}"

    def creation(self, resource: str, word: str, changes: Any = None, namespace: str = SHARED) -> Request:
        kind = self.kinds[resource]
        content = merged(manifest(kind, word, namespace, self.owner), changes or {})
        return Request("POST", kind.collection(namespace), content)

    def exchange(self, sent: Request, token: str = DEVELOPER, tolerated: Container[int] = ()) -> Response:
        response = self.client.require(sent.with_token(token), tolerated)
        self.result_bytes += len(response.body)
        return response

    def send(self, method: str, path: str, body: Any = None, token: str = DEVELOPER) -> Any:
        return self.exchange(Request(method, path, body), token).json

    def expect(self, status: int, sent: Request, token: str = DEVELOPER) -> None:
        response = self.exchange(sent, token, [status])
        if response.status != status:
            raise SetupError(f"{sent.line}: {response}, instead of {status}")

    def find(self, path: str) -> Any:
        response = self.exchange(Request("GET", path), tolerated=[HTTPStatus.NOT_FOUND])
        return None if response.status == HTTPStatus.NOT_FOUND else response.json

    def create(self, resource: str, changes: Any = None, *, word: str = "", namespace: str = SHARED) -> str:
        """Returns the new object's path."""
        word = word or self.new_word()
        self.exchange(self.creation(resource, word, changes, namespace))
        return self.path(resource, word, namespace)

    def remove(self, path: str) -> None:
        """Deletes an object if it exists, and waits for its finalizers."""
        self.exchange(Request("DELETE", f"{path}?gracePeriodSeconds=0"), tolerated=[HTTPStatus.NOT_FOUND])
        self.wait_until_gone(path)

    @contextmanager
    def temporary(
        self, resource: str, changes: Any = None, *, word: str = "", namespace: str = SHARED
    ) -> Iterator[str]:
        path = self.create(resource, changes, word=word, namespace=namespace)
        try:
            yield path
        finally:
            self.remove(path)

    def wait_until(self, path: str, holds: Callable[[Any], object]) -> None:
        """Passes the object or None to `holds`, but only while the servers rest, so that one GET is usually enough."""

        def is_reached() -> object:
            clock.settle(self.cluster.pids)
            return holds(self.find(path))

        until(f"the controllers have changed {path}", is_reached, WAIT_SECONDS, interval_max=0.5)

    def wait_until_gone(self, path: str) -> None:
        self.wait_until(path, lambda found: found is None)

    @contextmanager
    def measured_watch(self, path: str) -> Iterator[HTTPResponse]:
        """Measures the opening of a watch together with the block, but neither a handshake nor the watch's end."""
        with self.cluster.new_client() as client, ExitStack() as watch:
            client.require(Request("GET", "/version"))
            with self.measured():
                yield watch.enter_context(client.stream(Request("GET", path).with_token(DEVELOPER)))

    def send_all(self, requests: Iterable[Request]) -> None:
        """Sends requests concurrently, as an administrator."""
        with Bulk(self.client, BULK_CONNECTIONS) as bulk:
            for request, response in bulk.send_all(requests):
                if not response.ok:
                    raise RequestFailed(request, response)

    def ctl(self, *arguments: object) -> None:
        command = [str(word) for word in (KUORUM, "ctl", "--cluster-dir", self.cluster.directory, *arguments)]
        environment = {"KUBECONFIG": str(self.cluster.kubeconfig), "TMPDIR": str(self.cluster.directory)}
        done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if done.returncode:
            raise SetupError(f"{' '.join(command[1:])}: {(done.stderr or done.stdout).decode().strip()}")
        self.result_bytes += len(done.stdout)
