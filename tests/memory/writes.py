"""Sends many writes to a front-end, and enters the acknowledged ones into the model."""

import time
from collections.abc import Iterable, Iterator
from http import HTTPStatus
from itertools import islice
from typing import NamedTuple, Protocol

from ..support.testbed import Bulk, Request, Response
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .population import Population
from .servers import TENANT, FrontEnd

CONNECTIONS = 16
LARGE_OBJECT_BYTES = 16_000
LARGE_OBJECT_CONNECTIONS = 4
# A batch has so many writes for each connection.
BATCH_ROUNDS = 4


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

        with Bulk(self.front_end.client(TENANT), width) as bulk:
            while batch := next_batch(writes, width, is_large=is_large):
                for write, response in settle(bulk, batch):
                    self._record(model, write, response, may_be_refused=refusals_max is not None)
                if refusals_max is not None and self.refusals - before >= refusals_max:
                    return

    def _record(self, model: Model, write: Write, response: Response, *, may_be_refused: bool) -> None:
        if response.status == HTTPStatus.INSUFFICIENT_STORAGE and may_be_refused:
            self.refusals += 1
            self.last_refusal = f"{write.request.line}: {response}"
        elif response.status not in (HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.ACCEPTED):
            raise Failure(f"{write.request.line}: {response}")
        elif write.request.method == "DELETE":
            model.remove(write.number)
        else:
            model.put(write.number, response.body)


def next_batch(writes: Iterator[Write], connections: int, *, is_large: bool) -> list[Write]:
    """Large writes come in small batches, so that few of them follow the last refusal that a step waits for."""
    batch = list(islice(writes, connections))
    if batch and not is_large and len(batch[0].request.content()) < LARGE_OBJECT_BYTES:
        batch += islice(writes, connections * (BATCH_ROUNDS - 1))
    return batch


def settle(bulk: Bulk, batch: list[Write]) -> Iterator[tuple[Write, Response]]:
    """Repeats the writes that get 429, as client-go does. An object must occur only once."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        postponed = []
        requests = (write.request for write in batch)
        for write, (request, response) in zip(batch, bulk.send_all(requests), strict=True):
            if response.status == HTTPStatus.TOO_MANY_REQUESTS:
                postponed.append(write)
                reason = f"{request.line}: {response}"
            else:
                yield write, response
        if not postponed:
            return

        if time.monotonic() > deadline:
            raise Failure(f"for {TIMEOUT_SECONDS} s, {reason}")
        time.sleep(RETRY_SECONDS)
        batch = postponed
