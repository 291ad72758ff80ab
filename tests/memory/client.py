"""An HTTP/1.1 client that can pipeline and takes little CPU time, because it shares its cores with the servers."""

import socket
import ssl
from collections.abc import Iterator, Sequence
from typing import NamedTuple, Self

ADMINISTRATOR = "administrator"
# This user may do anything too, but the server takes it for an ordinary one.
TENANT = "tenant"
JSON = "application/json"
# Longer than a server's own timeout for requests.
TIMEOUT_SECONDS = 90

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE


class Request(NamedTuple):
    method: str
    path: str
    body: bytes = b""
    content_type: str = JSON
    accept: str = JSON
    token: str = ADMINISTRATOR

    def by_tenant(self) -> "Request":
        return self._replace(token=TENANT)

    def encode(self) -> bytes:
        head = (
            f"{self.method} {self.path} HTTP/1.1\r\nHost: localhost\r\nUser-Agent: generator\r\n"
            f"Authorization: Bearer {self.token}\r\nAccept: {self.accept}\r\n"
            f"Content-Type: {self.content_type}\r\nContent-Length: {len(self.body)}\r\n\r\n"
        )
        return head.encode() + self.body

    def __str__(self) -> str:
        return f"{self.method} {self.path[:200]}"


class Response(NamedTuple):
    status: int
    body: bytes

    def __str__(self) -> str:
        return f"{self.status} {self.body[:500].decode(errors='replace').strip()}"


class Stream(NamedTuple):
    status: int
    pieces: Iterator[bytes]

    def finish(self) -> Response:
        return Response(self.status, b"".join(self.pieces))


class Connection:
    """A connection to a port on loopback. It raises OSError when it breaks, and must then reconnect."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._connect()

    def _connect(self) -> None:
        plain = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self.socket = TLS.wrap_socket(plain)
        self.reader = self.socket.makefile("rb", buffering=1 << 16)

    def reconnect(self) -> None:
        self.__exit__()
        self._connect()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.reader.close()
        self.socket.close()

    def exchange(self, request: Request) -> Response:
        self.send([request])
        return self.receive().finish()

    def send(self, requests: Sequence[Request]) -> None:
        self.socket.sendall(b"".join(request.encode() for request in requests))

    def receive(self) -> Stream:
        status = int(self._line().split()[1])
        length = None
        while header := self._line().lower():
            if header.startswith(b"content-length:"):
                length = int(header.partition(b":")[2])
        return Stream(status, self._chunks() if length is None else iter([self._bytes(length)]))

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
