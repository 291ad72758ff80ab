"""Fills a front-end, deletes a few objects, restarts it, and deletes a few more."""

import json
import random
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus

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


class UnexpectedResponse(Exception):
    pass


@dataclass
class Outcome:
    accepted: int = 0
    json_bytes: int = 0
    memory_at_refusal_bytes: float | None = None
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
        # One name from each batch.
        self.deletable: list[str] = []

    def run(self, count: int) -> Outcome:
        with self.phase("filling"):
            self.fill(count)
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

    def fill(self, count: int) -> None:
        width = 1 if self.data.path == CRDS else WRITES_IN_FLIGHT
        with ExitStack() as stack:
            connections = [stack.enter_context(self.connect()) for _ in range(width)]
            for first in range(0, count, width):
                self.create_batch(connections[: count - first], first)
                self.front_end.record_peak()
                if self.outcome.memory_at_refusal_bytes is not None:
                    return

    def create_batch(self, connections: list[Connection], first: int) -> None:
        """Sends on all connections before it reads, which needs no threads."""
        requests = {connection: self.data.request(number) for number, connection in enumerate(connections, first)}
        for connection, request in requests.items():
            connection.send(request)
        responses = [final_response(connection, request) for connection, request in requests.items()]

        created = [response.body for response in responses if self.check_create(response)]
        self.outcome.accepted += len(created)
        self.outcome.json_bytes += sum(map(len, created))
        if not created:
            return

        content = json.loads(created[0])
        self.deletable.append(content["metadata"]["name"])
        if self.data.path == CRDS:
            self.check_example(create_example(connections[0], content))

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

    def delete_sample(self) -> None:
        if not self.deletable or not self.front_end.is_running():
            return

        # So few that the restart still meets nearly all of the data.
        size = min(DELETES_MAX, 1 + self.outcome.accepted // 100)
        with self.phase("deleting"), self.connect() as connection:
            for name in random.Random(0).sample(self.deletable, size):
                self.deletable.remove(name)
                self.outcome.deletes_tried += 1
                delete(connection, f"{self.data.path}/{name}")
                self.outcome.deletes_done += 1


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
