"""Sends many writes to a front-end, and enters the acknowledged ones into the model."""

import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from http import HTTPStatus
from itertools import islice
from typing import NamedTuple, Protocol

from .client import Connection, Request, Response
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .population import Population
from .servers import FrontEnd

CONNECTIONS = 16
LARGE_OBJECT_BYTES = 16_000
LARGE_OBJECT_CONNECTIONS = 4
PIPELINED_REQUESTS = 4


class Write(NamedTuple):
    number: int
    request: Request


class Model(Protocol):
    """Learns of the acknowledged writes."""

    population: Population

    def put(self, number: int, content: bytes) -> None: ...

    def remove(self, number: int) -> None: ...


class Writer:
    """Writes as the tenant."""

    def __init__(self, front_end: FrontEnd) -> None:
        self.front_end = front_end
        self.refusals = 0
        self.last_refusal = ""

    def insist(self, model: Model, writes: Iterable[Write]) -> None:
        """For writes that add nothing, and must succeed however full the front-end is."""
        self._send(model, iter(writes), refusals_max=None)

    def offer(self, model: Model, writes: Iterable[Write], refusals_max: int) -> bool:
        """Stops after so many refusals. Returns whether there was none."""
        before = self.refusals
        self._send(model, iter(writes), refusals_max)
        return self.refusals == before

    def _send(self, model: Model, writes: Iterator[Write], refusals_max: int | None) -> None:
        is_large = model.population.object_bytes > LARGE_OBJECT_BYTES
        width = LARGE_OBJECT_CONNECTIONS if is_large else CONNECTIONS
        before = self.refusals

        with ExitStack() as stack:
            connections = [stack.enter_context(Connection(self.front_end.port)) for _ in range(width)]
            while batch := next_batch(writes, width, is_large=is_large):
                self._settle(model, connections, batch, may_be_refused=refusals_max is not None)
                if refusals_max is not None and self.refusals - before >= refusals_max:
                    return

    def _settle(self, model: Model, connections: list[Connection], batch: list[Write], *, may_be_refused: bool) -> None:
        """Repeats the writes that get 429, as client-go does."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            postponed = []
            for write, response in exchange_all(connections, batch):
                if response.status == HTTPStatus.TOO_MANY_REQUESTS:
                    postponed.append(write)
                    reason = f"{write.request}: {response}"
                else:
                    self._record(model, write, response, may_be_refused=may_be_refused)
            if not postponed:
                return

            if time.monotonic() > deadline:
                raise Failure(f"for {TIMEOUT_SECONDS} s, {reason}")
            time.sleep(RETRY_SECONDS)
            batch = postponed

    def _record(self, model: Model, write: Write, response: Response, *, may_be_refused: bool) -> None:
        if response.status == HTTPStatus.INSUFFICIENT_STORAGE and may_be_refused:
            self.refusals += 1
            self.last_refusal = f"{write.request}: {response}"
        elif response.status not in (HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.ACCEPTED):
            raise Failure(f"{write.request}: {response}")
        elif write.request.method == "DELETE":
            model.remove(write.number)
        else:
            model.put(write.number, response.body)


def next_batch(writes: Iterator[Write], connections: int, *, is_large: bool) -> list[Write]:
    """Only small requests are pipelined, because with full socket buffers each side would wait for the other."""
    batch = list(islice(writes, connections))
    if batch and not is_large and len(batch[0].request.body) < LARGE_OBJECT_BYTES:
        batch += islice(writes, connections * (PIPELINED_REQUESTS - 1))
    return batch


def exchange_all(connections: list[Connection], batch: list[Write]) -> Iterator[tuple[Write, Response]]:
    """Sends on all connections before it reads, which needs no threads. An object must occur only once."""
    shares = {connection: batch[index :: len(connections)] for index, connection in enumerate(connections)}
    for connection, share in shares.items():
        connection.send([write.request.by_tenant() for write in share])
    for connection, share in shares.items():
        for write in share:
            yield write, connection.receive().finish()
