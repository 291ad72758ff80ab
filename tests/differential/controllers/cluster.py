"""One side of the comparison, shared by many threads: a pool of connections, and watches that keep all states."""

import http.client
import json
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from queue import Queue

from ..client import Request, Server, SetupError
from ..documents import Json
from .history import PREFIX
from .kinds import KINDS
from .state import State, summarize

# With few requests in flight, the histories cannot outrun the controllers.
CONNECTIONS = 3
WATCH_SECONDS = 24 * 3600


class Cluster:
    def __init__(self, server: Server) -> None:
        self._idle = Queue[Server]()
        for _ in range(CONNECTIONS):
            self._idle.put(Server(server.url, server.token))

        self._lock = threading.Lock()
        self._states = defaultdict[str, State](dict)  # By the prefix of the history.
        self._failure = ""
        for kind in KINDS.values():
            version = server.get(f"{kind.path()}?resourceVersion=0").json["metadata"]["resourceVersion"]
            threading.Thread(target=self._follow, args=(server, kind.path(), version), daemon=True).start()

    @contextmanager
    def connection(self) -> Iterator[Server]:
        server = self._idle.get()
        try:
            yield server
        finally:
            self._idle.put(server)

    def state(self, prefix: str) -> State:
        if self._failure:
            raise SetupError(self._failure)
        with self._lock:
            return dict(self._states[prefix])

    def _follow(self, server: Server, path: str, version: str) -> None:
        try:
            for event in _watch(server, path, version):
                self._apply(event)
        except (OSError, LookupError, ValueError, http.client.HTTPException, SetupError) as error:
            self._failure = f"the watch of {server.url}{path} failed: {error!r}"

    def _apply(self, event: Json) -> None:
        metadata = event["object"]["metadata"]
        prefix = PREFIX.search(f"{metadata.get('namespace')}/{metadata.get('name')}")
        if not prefix:
            return

        summary = summarize(event["object"])
        with self._lock:
            state = self._states[prefix[0]]
            state.update(summary)
            if event["type"] == "DELETED":
                for subject in summary:
                    del state[subject]


def _watch(server: Server, path: str, version: str) -> Iterator[Json]:
    """Resumes the watch if the server ends it, as it does when a client is slow."""
    while True:
        request = Request("GET", f"{path}?watch=true&allowWatchBookmarks=true&resourceVersion={version}")
        with server.stream(request, WATCH_SECONDS) as response:
            for event in map(json.loads, response):
                if event.get("type", "ERROR") == "ERROR":
                    raise SetupError(event)
                version = event["object"]["metadata"]["resourceVersion"]
                yield event
