"""One of the servers under comparison, for which a missing response is a result like any other."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ..support import testbed
from ..support.testbed import Client, Request, tls_context, until
from .documents import Json, compact


@dataclass
class Response(testbed.Response):
    changed: bool | None = None  # Whether a write produced a new resourceVersion, if the suite knows.

    @staticmethod
    def of(value: Json) -> "Response":
        """Wraps something that a suite observed, such as the events of a watch, so that it can be compared."""
        return Response(200, compact({"observed": value}).encode())


class Server:
    def __init__(self, url: str, token: str, certificate: Path | None = None) -> None:
        self.url = url
        self.client = Client(url, token, tls_context(certificate), user_agent="differential")

    def close(self) -> None:
        self.client.close()

    def send(self, request: Request) -> Response:
        response = self.client.attempt(request)
        return Response(response.status, response.body, response.warnings)

    def get(self, path: str) -> Response:
        return self.send(Request("GET", path))

    def wait_until(self, what: str, condition: Callable[["Server"], object], timeout_seconds: float = 30) -> None:
        until(f"{what} at {self.url}", lambda: condition(self), timeout_seconds, interval=0.002, interval_max=0.2)
