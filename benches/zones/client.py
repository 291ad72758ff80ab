"""One connection through the balancer, with the retries of client-go's REST client.

It uses HTTP/1.1, since Python's library has no HTTP/2. A timeout therefore closes the connection.
"""

import json
import select
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from typing import Any

from zones.stack import TOKEN

# That of the controllers' leader election.
TIMEOUT_SECONDS = 5
RETRIES_MAX = 10
DIALS_MAX = 100


class Failed(Exception):
    """A request has failed. The status is None if there was no complete response."""

    def __init__(self, status: int | None, message: object) -> None:
        super().__init__(f"{status or 'no response'}: {message}")
        self.status = status


class Client:
    def __init__(self, port: int, tls: ssl.SSLContext, front_end: str) -> None:
        """The first connection leads to this front-end. The balancer chooses for all later ones."""
        # The balancer prefers the front-end with fewer connections, so the wrong ones stay open meanwhile.
        with ExitStack() as wrong:
            for _ in range(DIALS_MAX):
                self.connection = HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS, context=tls)
                self.connection.request("GET", "/version", headers={"Authorization": f"Bearer {front_end}"})
                (response := self.connection.getresponse()).read()
                if response.status == HTTPStatus.OK:
                    return
                wrong.enter_context(closing(self.connection))
        sys.exit(f"the balancer sends no connection to {front_end}")

    def call(self, method: str, path: str, body: object = None, timeout: float = TIMEOUT_SECONDS) -> Any:
        try:
            return json.load(self.open(method, path, body, timeout))
        except (OSError, HTTPException) as error:
            self.connection.close()
            raise Failed(None, repr(error)) from error

    def watch(self, path: str, timeout: float) -> Iterator[Any]:
        """Returns when the server has accepted the watch. A broken connection ends the events without an error."""
        try:
            return self.events(self.open("GET", path, None, timeout))
        except (OSError, HTTPException):
            self.connection.close()
            return iter(())

    def events(self, response: HTTPResponse) -> Iterator[Any]:
        is_complete = False
        try:
            yield from (json.loads(line) for line in response if line.endswith(b"\n"))
            is_complete = True
        except (OSError, HTTPException):
            return
        finally:
            if not is_complete:
                self.connection.close()

    def open(self, method: str, path: str, body: object, timeout: float) -> HTTPResponse:
        """Returns a successful response. It obeys Retry-After, and repeats a GET whose connection has broken."""
        deadline, retries = time.monotonic() + timeout, 0
        while True:
            try:
                response = self.send(method, path, body, max(deadline - time.monotonic(), 0.001))
            except (ConnectionError, ssl.SSLEOFError) as error:
                self.connection.close()
                failure, pause = Failed(None, repr(error)), "1" if method == "GET" else ""
            else:
                if response.status < HTTPStatus.MULTIPLE_CHOICES:
                    return response
                failure = Failed(response.status, response.read().decode(errors="replace")[:300])
                may_retry = response.status == HTTPStatus.TOO_MANY_REQUESTS or response.status // 100 == 5
                pause = response.getheader("Retry-After", "") if may_retry else ""
            if not pause.isdigit() or retries == RETRIES_MAX:
                raise failure
            time.sleep(max(0, min(int(pause), deadline - time.monotonic())))
            if time.monotonic() >= deadline:
                raise failure
            retries += 1

    def send(self, method: str, path: str, body: object, timeout: float) -> HTTPResponse:
        connection = self.connection
        # Go's transport notices that the server has closed an idle connection, and does not use it.
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        connection.timeout = timeout
        if connection.sock:
            connection.sock.settimeout(timeout)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type, "User-Agent": "faults"}
        connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
        return connection.getresponse()
