"""Follows a collection with lists and watches as client-go's reflector does, and checks each event."""

import json
import re
import threading
import time
import traceback
from collections.abc import Iterable, Iterator
from http import HTTPStatus

from .client import Connection, Request
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .formats import COMPACT_JSON
from .model import Model, revision_of
from .population import NAME_PREFIX
from .reads import PAGE_SIZE, Interrupted, list_pages
from .servers import FrontEnd

EVENT_TYPE = re.compile(rb'"type":"(\w+)"')
GENERATED_NAME = re.compile(rb'"name":"%s(\d+)"' % NAME_PREFIX.encode())
# A server that starts or stops responds with 503 or 504.
WAIT_STATUSES = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


class Reflector:
    """Its thread ends with the front-end, once `stop` has been called."""

    def __init__(self, front_end: FrontEnd, model: Model) -> None:
        self.front_end = front_end
        self.model = model
        self.name = f"the watch of {model.population} on {front_end.name}"
        self.is_stopped = False
        self.failure = ""
        self.last_interruption = "none"

        self.lock = threading.Lock()
        self.revisions: dict[int, int] = {}
        self.listed_revision = 0
        # Where the next watch begins, or 0 if a list must come first.
        self.revision = 0
        self.reported: set[int] = set()
        threading.Thread(target=self._run, daemon=True).start()

    def stop(self) -> None:
        self.is_stopped = True

    def check_events(self) -> None:
        if self.failure:
            raise Failure(f"{self.name}: {self.failure}")

    def check_caught_up(self) -> None:
        """No write may be in flight. A closed front-end is excused."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while difference := self._difference():
            self.check_events()
            if self.front_end.is_closed():
                return
            if time.monotonic() > deadline:
                raise Failure(f"in {self.name}, {difference}; its last interruption: {self.last_interruption}")
            time.sleep(RETRY_SECONDS)

    def _difference(self) -> str:
        with self.lock:
            due = {revision for revision in self.model.history if revision > self.listed_revision}
            if missed := due - self.reported:
                return f"{len(missed)} writes are missing, from version {min(missed)}"
            return self.model.difference(self.revisions)

    def _run(self) -> None:
        while not self.is_stopped and not self.failure:
            try:
                with Connection(self.front_end.port) as connection:
                    if not self.revision:
                        self._list(connection)
                    self._watch(connection)
            except (OSError, Interrupted) as error:
                self.last_interruption = str(error)
            except Failure as failure:
                self.failure = str(failure)
            except (ValueError, LookupError):
                self.failure = traceback.format_exc()
            time.sleep(RETRY_SECONDS)

    def _list(self, connection: Connection) -> None:
        listing = list_pages(connection, self.model.requests.path, COMPACT_JSON, PAGE_SIZE)
        with self.lock:
            self.revisions = listing.revisions
            self.listed_revision = listing.revision
            self.revision = listing.revision

    def _watch(self, connection: Connection) -> None:
        query = f"watch=true&allowWatchBookmarks=true&resourceVersion={self.revision}"
        connection.send([Request("GET", f"{self.model.requests.path}?{query}")])
        stream = connection.receive()
        if stream.status != HTTPStatus.OK:
            raise self._ending(stream.status, str(stream.finish()))

        for line in lines(stream.pieces):
            with self.lock:
                self._apply(line)

    def _ending(self, status: int, message: str) -> Exception:
        if status == HTTPStatus.GONE:
            self.revision = 0
        elif status not in WAIT_STATUSES:
            return Failure(message)
        return Interrupted(message)

    def _apply(self, event: bytes) -> None:
        match = EVENT_TYPE.search(event)
        event_type = match[1].decode() if match else "ERROR"
        if event_type == "ERROR":
            raise self._ending(json.loads(event)["object"]["code"], event.decode())

        revision = revision_of(event)
        is_repeated = revision == self.revision and event_type != "BOOKMARK"
        if revision < self.revision or is_repeated:
            raise Failure(f"after version {self.revision} comes {event[:300]!r}")
        self.revision = revision

        if name := GENERATED_NAME.search(event):
            self._change(event_type, int(name[1]), revision)

    def _change(self, event_type: str, number: int, revision: int) -> None:
        is_known = number in self.revisions
        if is_known == (event_type == "ADDED"):
            raise Failure(f"{event_type} at version {revision} for an object that is {'' if is_known else 'un'}known")

        self.reported.add(revision)
        if event_type == "DELETED":
            del self.revisions[number]
        else:
            self.revisions[number] = revision


def lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for piece in pieces:
        *complete, rest = (rest + piece).split(b"\n")
        yield from complete
