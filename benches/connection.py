"""A kept-alive HTTP/1.1 connection that takes little CPU time, because clients share their cores with the servers."""

import socket
import ssl
from collections.abc import Iterator
from typing import NamedTuple

from servers import TOKEN

TIMEOUT_SECONDS = 300


class Request(NamedTuple):
    method: str
    path: str
    body: bytes = b""
    content_type: str = "application/json"


class Response(NamedTuple):
    status: int
    body: bytes

    def __str__(self) -> str:
        return f"{self.status} {self.body[:500].decode(errors='replace').strip()}"


class Connection:
    """Raises OSError when it breaks, and cannot be used after that."""

    def __init__(self, url: str, tls: ssl.SSLContext) -> None:
        self.authority = url.removeprefix("https://")
        host, port = self.authority.split(":")
        plain = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)

        self.socket = tls.wrap_socket(plain, server_hostname=host)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def exchange(self, request: Request, token: str | None = TOKEN) -> Response:
        self.send(request, token)
        return self.receive()

    def send(self, request: Request, token: str | None = TOKEN) -> None:
        authorization = f"Authorization: Bearer {token}\r\n" if token else ""
        head = (
            f"{request.method} {request.path} HTTP/1.1\r\nHost: {self.authority}\r\nUser-Agent: bench\r\n"
            f"{authorization}Content-Type: {request.content_type}\r\nContent-Length: {len(request.body)}\r\n\r\n"
        )
        self.socket.sendall(head.encode() + request.body)

    def receive(self) -> Response:
        status, pieces = self.receive_stream()
        return Response(status, b"".join(pieces))

    def receive_stream(self) -> tuple[int, Iterator[bytes]]:
        """Returns the status, and the pieces of the body as they arrive."""
        status = int(self._line().split()[1])
        length = None
        while header := self._line().lower():
            if header.startswith(b"content-length:"):
                length = int(header.partition(b":")[2])

        if length is None:
            return status, self._chunks()
        return status, iter([self._bytes(length)])

    def _chunks(self) -> Iterator[bytes]:
        while length := int(self._line(), 16):
            yield self._bytes(length)
            self._line()
        self._line()

    def _line(self) -> bytes:
        line = self.reader.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the server has closed the connection")
        return line.rstrip()

    def _bytes(self, length: int) -> bytes:
        content = self.reader.read(length)
        if len(content) < length:
            raise ConnectionError("the response is cut off")
        return content
