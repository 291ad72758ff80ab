"""An HTTP client for one API server. It does not verify the server's certificate."""

import http.client
import json
import ssl
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from ..support import launcher
from .documents import Json, compact

JSON = "application/json"
PROTOBUF = "application/vnd.kubernetes.protobuf"
TABLE = JSON + ";as=Table;v=v1;g=meta.k8s.io"
JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"

# Longer than the servers' own limit for a request.
TIMEOUT_SECONDS = 70

SetupError = launcher.SetupError


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    body: Json = None  # Bytes are sent as they are.
    content_type: str = JSON
    accept: str = JSON
    headers: tuple[tuple[str, str], ...] = ()  # A name may repeat. Authorization replaces the administrator's token.

    def __str__(self) -> str:
        types = [("Content-Type", self.content_type), ("Accept", self.accept)]
        lines = [f"{self.method} {self.path}"]
        lines += [f"{name}: {value}" for name, value in [*types, *self.headers] if value != JSON]
        if self.body is not None:
            lines.append(repr(self.body) if isinstance(self.body, bytes) else compact(self.body))
        return "\n".join(lines)


@dataclass
class Response:
    code: int  # 0 if there was no response.
    raw: bytes
    warnings: list[str] = field(default_factory=list)
    changed: bool | None = None  # Whether a write produced a new resourceVersion, if the suite knows.

    @staticmethod
    def of(value: Json) -> "Response":
        """Wraps something that a suite observed, such as the events of a watch, so that it can be compared."""
        return Response(200, compact({"observed": value}).encode())

    @property
    def ok(self) -> bool:
        return 200 <= self.code < 300

    @cached_property
    def json(self) -> Json:
        """The body, or None if it is not a JSON object."""
        try:
            return json.loads(self.raw) if self.raw.startswith(b"{") else None
        except ValueError:
            return None


class Server:
    def __init__(self, url: str, token: str, certificate: Path | None = None) -> None:
        """`certificate` is the path of a client certificate and its key, without `.crt` and `.key`."""
        self.url, self.token = url, token
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE
        if certificate:
            self._tls.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
        self._connection = self._connect(TIMEOUT_SECONDS)

    def close(self) -> None:
        self._connection.close()

    def send(self, request: Request) -> Response:
        try:
            response = self._start(self._connection, request)
            return Response(response.status, response.read(), response.headers.get_all("Warning") or [])
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            return Response(0, type(error).__name__.encode())

    def get(self, path: str) -> Response:
        return self.send(Request("GET", path))

    @contextmanager
    def stream(self, request: Request, timeout_seconds: float = 10) -> Iterator[http.client.HTTPResponse]:
        """Sends a request on a connection of its own, and leaves the body to the caller."""
        with closing(self._connect(timeout_seconds)) as connection:
            yield self._start(connection, request)

    def wait_until(self, what: str, condition: Callable[["Server"], object], timeout_seconds: float = 30) -> None:
        launcher.until(
            f"{what} at {self.url}", lambda: condition(self), timeout_seconds, interval=0.002, interval_max=0.2
        )

    def _connect(self, timeout_seconds: float) -> http.client.HTTPSConnection:
        address = urllib.parse.urlsplit(self.url).netloc
        return http.client.HTTPSConnection(address, context=self._tls, timeout=timeout_seconds)

    def _start(self, connection: http.client.HTTPSConnection, request: Request) -> http.client.HTTPResponse:
        body = request.body
        data = body if body is None or isinstance(body, bytes) else compact(body).encode()
        defaults = {
            **({"Authorization": "Bearer " + self.token} if self.token else {}),
            "User-Agent": "differential",
            "Content-Type": request.content_type,
            "Content-Length": str(len(data or b"")),
            "Accept": request.accept,
        }
        for name, _ in request.headers:
            defaults.pop(name, None)
        connection.putrequest(request.method, request.path)
        for name, value in [*defaults.items(), *request.headers]:
            connection.putheader(name, value)
        connection.endheaders(data)
        return connection.getresponse()
