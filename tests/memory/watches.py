"""Follows a collection, and checks each event against the earlier ones and the model."""

import threading
import time
import traceback
from http import HTTPStatus
from typing import Any

from ..support.testbed import NO_RESPONSE, Reflector, RequestFailed
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .formats import COMPACT_JSON
from .model import Model
from .population import number_of
from .reads import PAGE_SIZE, Interrupted, list_pages
from .servers import FrontEnd

# A server that starts or stops ends a watch at once, or responds with 503 or 504.
WAIT_STATUSES = (
    NO_RESPONSE,
    HTTPStatus.OK,
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
)


class CheckedWatch(Reflector):
    """Lists again only after a 410, because a list would hide a lost event."""

    def __init__(self, front_end: FrontEnd, model: Model) -> None:
        super().__init__(front_end.client(), model.requests.path)
        self.front_end = front_end
        self.model = model
        self.name = f"the watch of {model.population} on {front_end.name}"
        self.failure = ""
        self.last_interruption = "none"

        self.lock = threading.Lock()
        self.revisions: dict[int, int] = {}
        self.listed_revision = 0
        self.reported: set[int] = set()
        self.start()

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

    def step(self) -> None:
        try:
            super().step()
        except (OSError, Interrupted) as error:
            self._pause(error)
        except (Failure, ValueError, LookupError) as error:
            self.failure = str(error) if isinstance(error, Failure) else traceback.format_exc()
            self.stop()

    def recover(self, failure: RequestFailed) -> None:
        if failure.response.status == HTTPStatus.GONE:
            self.must_list = True
        elif failure.response.status not in WAIT_STATUSES:
            raise Failure(str(failure))
        self._pause(failure)

    def _pause(self, interruption: Exception) -> None:
        self.last_interruption = str(interruption)
        time.sleep(RETRY_SECONDS)

    def relist(self) -> str:
        listing = list_pages(self.client, self.path, COMPACT_JSON, PAGE_SIZE)
        with self.lock:
            self.revisions = listing.revisions
            self.listed_revision = listing.revision
        return str(listing.revision)

    def apply(self, event_type: str, resource: Any) -> None:
        metadata = resource["metadata"]
        revision = int(metadata["resourceVersion"])
        is_repeated = revision == int(self.version) and event_type != "BOOKMARK"
        if revision < int(self.version) or is_repeated:
            raise Failure(f"after version {self.version} comes {event_type} of {metadata.get('name')} at {revision}")

        if (number := number_of(metadata.get("name", ""))) is not None:
            with self.lock:
                self._change(event_type, number, revision)

    def _change(self, event_type: str, number: int, revision: int) -> None:
        is_known = number in self.revisions
        if is_known == (event_type == "ADDED"):
            raise Failure(f"{event_type} at version {revision} for an object that is {'' if is_known else 'un'}known")

        self.reported.add(revision)
        if event_type == "DELETED":
            del self.revisions[number]
        else:
            self.revisions[number] = revision
