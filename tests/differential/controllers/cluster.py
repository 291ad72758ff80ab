"""One side of the comparison, shared by many threads: a limit of requests, and watches that keep all states."""

import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

from ...support.testbed import Reflector, RequestFailed, SetupError
from ..documents import Json
from ..server import Server
from .history import PREFIX
from .kinds import KINDS
from .state import State, summarize

# With few requests in flight, the histories cannot outrun the controllers.
IN_FLIGHT_MAX = 3


class Cluster:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.failure = ""
        self._turns = threading.Semaphore(IN_FLIGHT_MAX)
        self._lock = threading.Lock()
        self._states = defaultdict[str, State](dict)  # By the prefix of the history.
        for kind in KINDS.values():
            Watch(self, kind.path())

    @contextmanager
    def connection(self) -> Iterator[Server]:
        with self._turns:
            yield self.server

    def state(self, prefix: str) -> State:
        if self.failure:
            raise SetupError(self.failure)
        with self._lock:
            return dict(self._states[prefix])

    def apply(self, event_type: str, resource: Json) -> None:
        metadata = resource["metadata"]
        prefix = PREFIX.search(f"{metadata.get('namespace')}/{metadata.get('name')}")
        if not prefix:
            return

        summary = summarize(resource)
        with self._lock:
            state = self._states[prefix[0]]
            state.update(summary)
            if event_type == "DELETED":
                for subject in summary:
                    del state[subject]


class Watch(Reflector):
    """Has listed when the constructor returns, and never lists again, so that it sees each deletion."""

    def __init__(self, cluster: Cluster, path: str) -> None:
        super().__init__(cluster.server.client, path)
        self.cluster = cluster
        self.step()
        self.start()

    def apply(self, event_type: str, resource: Json) -> None:
        self.cluster.apply(event_type, resource)

    def recover(self, failure: RequestFailed) -> None:
        """Resumes only a watch that the server has ended, as it does when a client is slow."""
        if failure.response.status != HTTPStatus.OK:
            self.cluster.failure = f"a watch of {self.client.url} failed: {failure}"
            self.stop()
