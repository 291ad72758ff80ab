"""Sends a flood of requests, on which `http.client` would spend three times the CPU time.

The client shares its cores with the servers, and a slower flood makes smaller Raft batches, which cost more per write.
"""

import socket
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import BinaryIO, NamedTuple
from urllib.parse import urlsplit

from .client import Client
from .messages import Request, Response


class Connection(NamedTuple):
    socket: socket.socket
    reader: BinaryIO


class Bulk(ExitStack):
    """Has connections of its own to a client's server, for a `with` block. After an OSError, it is unusable."""

    def __init__(self, client: Client, in_flight: int) -> None:
        super().__init__()
        self.client = client
        self.in_flight = in_flight
        self._url = urlsplit(client.url)
        self._idle: list[Connection] = []

    def send_all(self, requests: Iterable[Request]) -> Iterator[tuple[Request, Response]]:
        """Yields the responses in order. It sends on all connections before it reads, which needs no threads."""
        waiting = deque[tuple[Request, Connection]]()

        def receive_oldest() -> tuple[Request, Response]:
            request, connection = waiting.popleft()
            response = _receive(connection.reader)
            self._idle.append(connection)
            return request, response

        for request in requests:
            if len(waiting) == self.in_flight:
                yield receive_oldest()
            connection = self._idle.pop() if self._idle else self._connect()
            connection.socket.sendall(self._encode(request))
            waiting.append((request, connection))
        while waiting:
            yield receive_oldest()

    def _connect(self) -> Connection:
        plain = self.enter_context(
            socket.create_connection((self._url.hostname, self._url.port or 0), self.client.timeout)
        )
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        stream = self.enter_context(self.client.tls.wrap_socket(plain)) if self._url.scheme == "https" else plain
        return Connection(stream, self.enter_context(stream.makefile("rb")))

    def _encode(self, request: Request) -> bytes:
        content = request.content()
        headers = "".join(f"{name}: {value}\r\n" for name, value in self.client.headers(request, len(content)))
        return (
            f"{request.method} {request.path} HTTP/1.1\r\nHost: {self._url.netloc}\r\n{headers}\r\n".encode() + content
        )


def _receive(reader: BinaryIO) -> Response:
    """Skips all headers but the length."""
    status = int(_line(reader).split()[1])
    length = None
    while header := _line(reader).lower():
        if header.startswith(b"content-length:"):
            length = int(header.partition(b":")[2])
    return Response(status, b"".join(_chunks(reader)) if length is None else _bytes(reader, length))


def _chunks(reader: BinaryIO) -> Iterator[bytes]:
    while length := int(_line(reader), 16):
        yield _bytes(reader, length)
        _line(reader)
    _line(reader)


def _line(reader: BinaryIO) -> bytes:
    line = reader.readline()
    if not line.endswith(b"\n"):
        raise ConnectionError("the server has closed the connection")
    return line.rstrip()


def _bytes(reader: BinaryIO, length: int) -> bytes:
    content = reader.read(length)
    if len(content) < length:
        raise ConnectionError("the response is cut off")
    return content
