"""Follows a collection with lists and watches, by the rules of client-go's reflector."""

import _thread
import json
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from .client import Client
from .messages import Request, RequestFailed, Response

WATCH_SECONDS = 300
# client-go's backoff, with the mean of its jitter.
BACKOFF_SECONDS_MIN = 1.2
BACKOFF_SECONDS_MAX = 45
BACKOFF_RESET_SECONDS = 120


class Reflector(ABC):
    """A subclass says what becomes of the objects. One that checks a server also overrides `recover`."""

    def __init__(self, client: Client, path: str) -> None:
        """The path may have a query with selectors."""
        self.client = client
        self.path = path
        self.version = "0"
        self.must_list = True
        self.stopped = threading.Event()
        self._backoff = BACKOFF_SECONDS_MIN
        self._backoff_ended = 0.0

    @abstractmethod
    def apply(self, event_type: str, resource: Any) -> None:
        """Takes each event, including bookmarks, while `version` is still that of the previous one."""

    def replace(self, listing: Any) -> None:
        """Takes each list. This default overlooks the objects that were deleted since the last watch."""
        for item in listing["items"]:
            self.apply("ADDED", item)

    def recover(self, failure: RequestFailed) -> None:
        """Prepares the next attempt after a list, a watch or a request of `apply` has failed."""
        status = failure.response.status
        is_out_of_range = status == HTTPStatus.GONE or b"Too large resource version" in failure.response.body
        if self.must_list and is_out_of_range:
            self.version = ""
            return

        if not self.must_list and status != HTTPStatus.TOO_MANY_REQUESTS:
            self.abandon_watch()
        self._back_off()

    def abandon_watch(self) -> None:
        """Makes the next attempt a list."""
        self.must_list = True

    def start(self) -> None:
        """Runs in a thread. Its failure interrupts the main one, which would wait for its work until a timeout."""

        def run() -> None:
            try:
                self.run()
            except BaseException:
                _thread.interrupt_main()
                raise

        threading.Thread(target=run, daemon=True).start()

    def stop(self) -> None:
        """Takes effect with the next event, or when the watch ends."""
        self.stopped.set()

    def run(self) -> None:
        with self.client:
            while not self.stopped.is_set():
                self.step()

    def step(self) -> None:
        """Lists or watches once."""
        try:
            if self.must_list:
                self.version = self.relist()
                self.must_list = False
            else:
                self._watch()
        except RequestFailed as failure:
            self.recover(failure)

    def relist(self) -> str:
        """Returns the list's version."""
        listing = self.client.require(self._request(), timeout=WATCH_SECONDS).json
        self.replace(listing)
        return str(listing["metadata"]["resourceVersion"])

    def receive(self, request: Request, events: Iterator[Any]) -> int:
        """Lasts as long as a watch that the server has accepted, and returns the number of its events."""
        received = 0
        for event in events:
            if self.stopped.is_set():
                break
            resource = event["object"]
            if event["type"] == "ERROR":
                raise RequestFailed(request, Response(resource["code"], json.dumps(resource).encode()))

            self.apply(event["type"], resource)
            self.version = resource["metadata"]["resourceVersion"]
            received += 1
        return received

    def _watch(self) -> None:
        began = time.monotonic()
        request = self._request(watch="true", allowWatchBookmarks="true", timeoutSeconds=WATCH_SECONDS)
        with self.client.watch(request, WATCH_SECONDS) as events:
            received = self.receive(request, events)

        if not received and time.monotonic() - began < 1:
            raise RequestFailed(request, Response(HTTPStatus.OK, b"the watch has ended at once, without an event"))

    def _request(self, **options: object) -> Request:
        separator = "&" if "?" in self.path else "?"
        return Request("GET", self.path + separator + urlencode(options | {"resourceVersion": self.version}))

    def _back_off(self) -> None:
        if time.monotonic() - self._backoff_ended > BACKOFF_RESET_SECONDS:
            self._backoff = BACKOFF_SECONDS_MIN
        self.stopped.wait(self._backoff)

        self._backoff = min(2 * self._backoff, BACKOFF_SECONDS_MAX)
        self._backoff_ended = time.monotonic()
