"""API clients that retry, so that a run outlasts the stalls of a busy machine."""

import json
import logging
import ssl
import tempfile
import time
from collections.abc import Collection, Iterator
from contextlib import closing
from http import HTTPStatus
from typing import Any

from connection import Connection, Request, Response
from servers import TOKEN, OwnServer, run

RETRY_SECONDS = 180
PAUSE_SECONDS_MAX = 5
WATCH_SECONDS = 60

log = logging.getLogger(__name__)


class RequestFailed(Exception):
    pass


class Client:
    """Has one connection, and belongs to one thread. Without a certificate or another token, it is an administrator."""

    def __init__(self, server: OwnServer, certificate: ssl.SSLContext | None = None, token: str = TOKEN) -> None:
        self.url = server.url
        self.tls = certificate or server.tls
        self.token = None if certificate else token
        self.connection: Connection | None = None

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def get(self, path: str) -> Any:
        return json.loads(self.send(Request("GET", path)).body)

    def create(self, path: str, content: Any) -> Response:
        # A conflict means that an attempt without a response has succeeded.
        return self.send(Request("POST", path, json.dumps(content).encode()), [HTTPStatus.CONFLICT])

    def patch(self, path: str, patch: Any) -> None:
        self.send(Request("PATCH", path, json.dumps(patch).encode(), "application/strategic-merge-patch+json"))

    def delete(self, path: str) -> None:
        self.send(Request("DELETE", path), [HTTPStatus.NOT_FOUND])

    def watch(self, path_and_query: str) -> Iterator[Any]:
        """Yields events from a connection of its own, until the server ends the watch."""
        path = f"{path_and_query}&watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}"
        with closing(Connection(self.url, self.tls)) as connection:
            connection.send(Request("GET", path), self.token)
            status, pieces = connection.receive_stream()
            if status != HTTPStatus.OK:
                raise RequestFailed(f"{path}: {status}")

            rest = b""
            for piece in pieces:
                *lines, rest = (rest + piece).split(b"\n")
                yield from map(json.loads, lines)

    def send(self, request: Request, tolerated: Collection[int] = ()) -> Response:
        deadline = time.monotonic() + RETRY_SECONDS
        pause = 0.05
        while True:
            response = self.attempt(request)
            if response.status < HTTPStatus.MULTIPLE_CHOICES or response.status in tolerated:
                return response

            problem = f"{request.method} {request.path}: {response}"
            if not self.is_transient(response.status) or time.monotonic() > deadline:
                raise RequestFailed(problem)
            if pause > 1:
                log.warning("retrying %s", problem)
            time.sleep(pause)
            pause = min(2 * pause, PAUSE_SECONDS_MAX)

    def attempt(self, request: Request) -> Response:
        try:
            self.connection = self.connection or Connection(self.url, self.tls)
            return self.connection.exchange(request, self.token)
        except OSError as error:
            self.close()
            return Response(HTTPStatus.SERVICE_UNAVAILABLE, str(error).encode())

    def is_transient(self, status: int) -> bool:
        return status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR


class PatientClient(Client):
    """Also waits for new namespaces, kinds and permissions to take effect."""

    def is_transient(self, status: int) -> bool:
        return status in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND) or super().is_transient(status)


def issue_certificate(server: OwnServer, user: str, group: str) -> ssl.SSLContext:
    pki = server.directory / "pki"
    tls = ssl.create_default_context(cafile=pki / "ca.crt")
    with tempfile.TemporaryDirectory() as directory:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{directory}/key"]
        issuer = ["-CA", pki / "ca.crt", "-CAkey", pki / "ca.key"]
        subject = ["-subj", f"/O={group}/CN={user}", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", *key, *issuer, *subject, "-out", f"{directory}/crt")
        tls.load_cert_chain(f"{directory}/crt", f"{directory}/key")
    return tls
