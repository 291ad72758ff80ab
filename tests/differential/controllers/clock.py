"""A clock that advances only while the controllers of both sides keep up.

Each tick takes a probe through both garbage collectors' queues. A wait in ticks therefore grows on a loaded machine,
and pauses while kuorum has no leader.
"""

import threading
import time
from typing import Self

from ...support.testbed import SetupError
from ..server import Server
from .cluster import Cluster
from .fixtures import must_send
from .history import SHARED_NAMESPACE, Object

TICK_SECONDS_MIN = 0.5
TICK_SECONDS_MAX = 120
PROBE = Object("ConfigMap", "a-probe", SHARED_NAMESPACE)


class Clock:
    """Runs within a `with` block."""

    def __init__(self, clusters: list[Cluster]) -> None:
        self._clusters = clusters
        self._ticked = threading.Condition()
        self._ticks = 0
        self._stopped = ""  # The reason.

    def __enter__(self) -> Self:
        threading.Thread(target=self._run, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop("the run has ended")

    def wait_for_tick(self) -> None:
        with self._ticked:
            start = self._ticks
            self._ticked.wait_for(lambda: self._stopped or self._ticks > start)
        if self._stopped:
            raise SetupError(self._stopped)

    def _run(self) -> None:
        try:
            while not self._stopped:
                self._tick()
        except SetupError as error:
            self._stop(str(error))

    def _tick(self) -> None:
        earliest_end = time.monotonic() + TICK_SECONDS_MIN
        for cluster in self._clusters:
            with cluster.connection() as server:
                self._probe(server)
        time.sleep(max(0, earliest_end - time.monotonic()))

        with self._ticked:
            self._ticks += 1
            self._ticked.notify_all()

    def _probe(self, server: Server) -> None:
        missing_owner = Object("ConfigMap", "missing").reference() | {"uid": f"missing-{self._ticks}"}
        must_send(server, PROBE.create(owners=[missing_owner]))
        server.wait_until("a probe is collected", lambda server: server.get(PROBE.path).status == 404, TICK_SECONDS_MAX)

    def _stop(self, reason: str) -> None:
        with self._ticked:
            self._stopped = reason
            self._ticked.notify_all()
