"""The HTTP client. It speaks HTTP/1.1, so each request in flight has a connection, and a timeout closes that one."""

import json
import select
import ssl
import time
from collections import deque
from collections.abc import Container, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from itertools import count
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

from .messages import NO_RESPONSE, Request, RequestFailed, Response
from .retries import Policy, never

# Longer than a server's own timeout for requests.
TIMEOUT_SECONDS = 90


def tls_context(certificate: Path | None = None) -> ssl.SSLContext:
    """Trusts any server. `certificate` is the path of the client's certificate and key, without `.crt` and `.key`."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    if certificate:
        tls.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
    return tls


@dataclass(eq=False)
class Client:
    """Keeps its connections until `close`, and can be shared by threads. `dataclasses.replace` derives another client.

    `call` and `require` are for requests that must succeed, and retry by the policy. The others make one attempt.
    """

    url: str
    token: str = ""
    tls: ssl.SSLContext = field(default_factory=tls_context)
    retries: Policy = never
    timeout: float = TIMEOUT_SECONDS
    # The servers name the manager of a write after it.
    user_agent: str = "testbed"
    _idle: deque[HTTPConnection] = field(default_factory=deque, init=False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """A later request connects again."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()

    def call(self, method: str, path: str, body: Any = None, tolerated: Container[int] = ()) -> Any:
        """Returns the object in the response, or None for a tolerated status."""
        response = self.require(Request(method, path, body), tolerated)
        return response.json if response.ok else None

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def create(self, path: str, content: Any) -> None:
        """The object may exist already, as it does after an attempt whose response was lost."""
        self.require(Request("POST", path, content), [HTTPStatus.CONFLICT])

    def delete(self, path: str) -> None:
        self.require(Request("DELETE", path), [HTTPStatus.NOT_FOUND])

    def require(self, request: Request, tolerated: Container[int] = (), timeout: float | None = None) -> Response:
        """Raises RequestFailed unless the request succeeds, or has a tolerated status."""
        try:
            with self._accepted(request, tolerated, timeout or self.timeout) as stream:
                return _read(stream)
        except OSError as error:
            raise RequestFailed(request, _missing(error)) from error

    @contextmanager
    def watch(self, request: Request, timeout: float) -> Iterator[Iterator[Any]]:
        """Opens a watch as `require` would. As in client-go, a broken connection ends the events without an error."""
        with self._accepted(request, (), timeout) as stream:
            yield _events(stream)

    def send(self, request: Request) -> Response:
        """Returns any response, and raises OSError if there is none."""
        with self.stream(request) as stream:
            return _read(stream)

    def attempt(self, request: Request) -> Response:
        """Like `send`, but returns the status NO_RESPONSE instead of raising."""
        try:
            return self.send(request)
        except OSError as error:
            return _missing(error)

    @contextmanager
    def stream(self, request: Request, timeout: float | None = None) -> Iterator[HTTPResponse]:
        """Like `send`, but leaves the body to the caller. The connection is kept if the block has read all of it."""
        connection = self.begin(request, timeout)
        is_reusable = False
        try:
            with connection.getresponse() as stream:
                yield stream
                is_reusable = stream.isclosed() and connection.sock is not None
        except HTTPException as error:
            raise ConnectionError(repr(error)) from error
        finally:
            if is_reusable:
                self._idle.append(connection)
            else:
                connection.close()

    def begin(self, request: Request, timeout: float | None = None) -> HTTPConnection:
        """Sends a request and reads nothing, like a client that has stalled. The caller closes the connection."""
        content = request.content()
        connection = self._connection(timeout or self.timeout)
        try:
            connection.putrequest(request.method, request.path)
            for name, value in self.headers(request, len(content)):
                connection.putheader(name, value)
            connection.endheaders(content or None)
        except BaseException:
            connection.close()
            raise
        return connection

    def headers(self, request: Request, content_length: int) -> list[tuple[str, str]]:
        defaults = {
            **({"Authorization": f"Bearer {self.token}"} if self.token else {}),
            "User-Agent": self.user_agent,
            "Content-Type": request.media_type(),
            "Content-Length": str(content_length),
            "Accept": request.accept,
        }
        for name, _ in request.headers:
            defaults.pop(name, None)
        return [*defaults.items(), *request.headers]

    def _connection(self, timeout: float) -> HTTPConnection:
        with suppress(IndexError):
            while _is_closed(idle := self._idle.pop()):
                idle.close()
            idle.sock.settimeout(timeout)
            return idle

        url = urlsplit(self.url)
        if url.scheme == "http":
            return HTTPConnection(url.netloc, timeout=timeout)
        return HTTPSConnection(url.netloc, timeout=timeout, context=self.tls)

    @contextmanager
    def _accepted(self, request: Request, tolerated: Container[int], timeout: float) -> Iterator[HTTPResponse]:
        """The timeout covers all attempts. As in client-go, a body that breaks off is no reason for another."""
        deadline = time.monotonic() + timeout
        for retries in count():
            with ExitStack() as attempt:
                try:
                    stream = attempt.enter_context(self.stream(request, max(deadline - time.monotonic(), 0.001)))
                    is_accepted = stream.status < HTTPStatus.MULTIPLE_CHOICES or stream.status in tolerated
                    failure = None if is_accepted else _read(stream)
                except (OSError, HTTPException) as error:
                    failure = _missing(error)
                if failure is None:
                    yield stream
                    return

            pause = self.retries(request, failure, retries)
            if pause is not None:
                time.sleep(max(0, min(pause, deadline - time.monotonic())))
            if pause is None or time.monotonic() >= deadline:
                raise RequestFailed(request, failure)


def fetch(url: str, tls: ssl.SSLContext | None = None, timeout: float = TIMEOUT_SECONDS) -> Response:
    """Attempts one anonymous GET on a connection of its own, as a probe does."""
    parts = urlsplit(url)
    origin = f"{parts.scheme}://{parts.netloc}"
    with Client(origin, tls=tls or tls_context(), timeout=timeout) as client:
        return client.attempt(Request("GET", url.removeprefix(origin), accept="*/*"))


def _is_closed(idle: HTTPConnection) -> bool:
    """Go's transport also notices that the server has closed an idle connection, and does not use it."""
    poll = select.poll()
    poll.register(idle.sock, select.POLLIN)
    return bool(poll.poll(0))


def _read(stream: HTTPResponse) -> Response:
    headers = stream.headers
    return Response(stream.status, stream.read(), headers.get_all("Warning", []), headers.get("Retry-After", ""))


def _missing(error: Exception) -> Response:
    return Response(NO_RESPONSE, repr(error).encode())


def _events(stream: HTTPResponse) -> Iterator[Any]:
    with suppress(OSError, HTTPException):
        yield from (json.loads(line) for line in stream if line.endswith(b"\n"))
