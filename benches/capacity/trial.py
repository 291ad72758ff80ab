"""Fills a front-end, lets the objects grow, deletes a few, restarts it, and deletes a few more."""

import json
import random
import re
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from itertools import islice

from connection import Connection, Request, Response
from custom_kinds import CRDS, create_example
from servers import launcher

from capacity.container import FrontEnd
from capacity.data import Data

WRITES_IN_FLIGHT = 32
DELETES_MAX = 20
WAIT_SECONDS = 60
# Work in the background can still exceed the limit after the last response.
SETTLE_SECONDS = 3
# As much as a controller adds with a status or an annotation.
PATCH_BYTES = 800
PATCHES_PER_OBJECT = 4
NAME = re.compile(rb'"name":"([^"]+)"')


class UnexpectedResponse(Exception):
    pass


@dataclass
class Outcome:
    accepted: int = 0
    json_bytes: int = 0
    memory_at_refusal_bytes: float | None = None
    patches_accepted: int = 0
    is_patch_refused: bool = False
    peak_bytes: int = 0
    death: str | None = None
    restart_seconds: float | None = None
    deletes_tried: int = 0
    deletes_done: int = 0
    errors: list[str] = field(default_factory=list)


class Trial:
    def __init__(self, front_end: FrontEnd, data: Data) -> None:
        self.front_end = front_end
        self.data = data
        self.outcome = Outcome()
        self.names: list[str] = []

    def run(self, count: int, growth_bytes: int) -> Outcome:
        with self.phase("filling"):
            self.fill(count)
        if self.front_end.is_running():
            with self.phase("updating"):
                self.update(growth_bytes // PATCH_BYTES)
        self.delete_sample()

        with self.phase("restarting"):
            self.outcome.restart_seconds = self.front_end.start()
        self.delete_sample()
        return self.outcome

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        try:
            yield
        except (OSError, launcher.SetupError, UnexpectedResponse) as error:
            self.outcome.errors.append(f"{name}: {error}")

        time.sleep(SETTLE_SECONDS)
        self.front_end.record_peak()
        self.outcome.peak_bytes = self.front_end.peak_bytes
        if cause := self.front_end.cause_of_death():
            self.outcome.death = self.outcome.death or f"{cause} while {name}"

    def connect(self) -> closing[Connection]:
        return closing(Connection(self.front_end.cluster.url, self.front_end.cluster.tls))

    @contextmanager
    def writers(self) -> Iterator[list[Connection]]:
        width = 1 if self.data.path == CRDS else WRITES_IN_FLIGHT
        with ExitStack() as stack:
            yield [stack.enter_context(self.connect()) for _ in range(width)]

    def fill(self, count: int) -> None:
        with self.writers() as connections:
            for first in range(0, count, len(connections)):
                self.create_batch(connections[: count - first], first)
                self.front_end.record_peak()
                if self.outcome.memory_at_refusal_bytes is not None:
                    return

    def create_batch(self, connections: list[Connection], first: int) -> None:
        requests = [self.data.request(first + offset) for offset in range(len(connections))]
        responses = exchange_all(connections, requests)

        created = [response.body for response in responses if self.check_create(response)]
        self.outcome.accepted += len(created)
        self.outcome.json_bytes += sum(map(len, created))
        self.names += map(name_in, created)
        if created and self.data.path == CRDS:
            self.check_example(create_example(connections[0], json.loads(created[0])))

    def check_create(self, response: Response) -> bool:
        """Returns whether the object was created, and records the first refusal."""
        if response.status == HTTPStatus.CREATED:
            return True
        if response.status != HTTPStatus.INSUFFICIENT_STORAGE:
            raise UnexpectedResponse(response)

        if self.outcome.memory_at_refusal_bytes is None:
            self.outcome.memory_at_refusal_bytes = self.front_end.anonymous_bytes()
            print(f"first refusal: {response}", file=sys.stderr)
        return False

    def check_example(self, response: Response) -> None:
        # A real CRD may reject the generated object, but its schema has then been compiled too.
        if response.status != HTTPStatus.UNPROCESSABLE_ENTITY:
            self.check_create(response)

    def update(self, count_max: int) -> None:
        """Ends when a whole batch is refused. Evicted objects can grow without that."""
        patches = islice(self.patches(), count_max)
        with self.writers() as connections:
            while batch := list(islice(patches, len(connections))):
                accepted = sum(map(self.check_patch, exchange_all(connections, batch)))
                self.outcome.patches_accepted += accepted
                self.front_end.record_peak()
                if not accepted:
                    return

    def patches(self) -> Iterator[Request]:
        """Each value is different, so that objects cannot share it."""
        rng = random.Random(0)
        for turn in range(PATCHES_PER_OBJECT):
            for name in self.names:
                patch = {"metadata": {"annotations": {f"note-{turn}": rng.randbytes(PATCH_BYTES // 2).hex()}}}
                body = json.dumps(patch).encode()
                yield Request("PATCH", f"{self.data.path}/{name}", body, "application/merge-patch+json")

    def check_patch(self, response: Response) -> bool:
        """Returns whether the object was changed."""
        if response.status == HTTPStatus.INSUFFICIENT_STORAGE:
            self.outcome.is_patch_refused = True
        elif response.status != HTTPStatus.OK:
            raise UnexpectedResponse(response)
        return response.status == HTTPStatus.OK

    def delete_sample(self) -> None:
        if not self.names or not self.front_end.is_running():
            return

        # So few that the restart still meets nearly all of the data.
        size = min(DELETES_MAX, 1 + self.outcome.accepted // 100)
        with self.phase("deleting"), self.connect() as connection:
            for name in random.Random(0).sample(self.names, size):
                self.names.remove(name)
                self.outcome.deletes_tried += 1
                delete(connection, f"{self.data.path}/{name}")
                self.outcome.deletes_done += 1


def name_in(content: bytes) -> str:
    """An object's own name comes first. Decoding all of it would slow the client down."""
    match = NAME.search(content)
    if not match:
        raise UnexpectedResponse(content)
    return match[1].decode()


def exchange_all(connections: list[Connection], requests: list[Request]) -> list[Response]:
    """Sends on all connections before it reads, which needs no threads."""
    pairs = list(zip(connections, requests, strict=False))
    for connection, request in pairs:
        connection.send(request)
    return [final_response(connection, request) for connection, request in pairs]


def final_response(connection: Connection, sent: Request) -> Response:
    """Repeats a request after 429, as client-go does."""
    deadline = time.monotonic() + WAIT_SECONDS
    response = connection.receive()
    while response.status == HTTPStatus.TOO_MANY_REQUESTS and time.monotonic() < deadline:
        time.sleep(0.1)
        response = connection.exchange(sent)
    return response


def delete(connection: Connection, path: str) -> None:
    """Waits until the object is gone, because the finalizer of a CRD needs further writes."""
    request = Request("DELETE", path)
    connection.send(request)
    response = final_response(connection, request)
    if response.status != HTTPStatus.OK:
        raise UnexpectedResponse(response)

    def is_gone() -> bool:
        return connection.exchange(Request("GET", path)).status == HTTPStatus.NOT_FOUND

    launcher.until(f"{path} is gone", is_gone, WAIT_SECONDS, interval=0.1)
