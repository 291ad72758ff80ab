"""One server on loopback that stands in for webhooks and kubelets. Its CPU time is not counted."""

import json
import ssl
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from production import webhooks
from servers import KUORUM, run

# The authorization webhook allows only this user.
GUEST = "guest"


@dataclass(frozen=True)
class Backend:
    port: int
    ca_file: Path

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"


class Handler(webhooks.Handler):
    def do_GET(self) -> None:
        self.respond("a line of a container's log")

    def do_POST(self) -> None:
        if self.path.startswith(("/mutating", "/validating")):
            return super().do_POST()

        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        allowed = review["kind"] == "ImageReview" or review["spec"]["user"] == GUEST
        self.respond(review | {"status": {"allowed": allowed}})

    def respond(self, content: Any) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def running_backend() -> Iterator[Backend]:
    """Has a CA of its own, because its address is in the flags with which a cluster starts."""
    with tempfile.TemporaryDirectory() as directory, webhooks.Server(("127.0.0.1", 0), Handler) as server:
        pki = Path(directory) / "pki"
        run(KUORUM, "pki", "init", "--dir", pki)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(pki / "apiserver.crt", pki / "apiserver.key")

        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield Backend(server.server_port, pki / "ca.crt")
        finally:
            server.shutdown()
