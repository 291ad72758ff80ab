"""An admission webhook on loopback that records its requests, and responds to each path as it was told."""

import base64
import json
import ssl
import subprocess
import tempfile
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from ..documents import Json, compact
from ._scenario import unique_name

SELF_SIGN = """openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem
    -subj /CN=webhook -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"""
HANGING_PATH = "/hang"


class Webhook(ThreadingHTTPServer):
    # The workers of a controller connect at the same time.
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.responses: dict[str, Json] = {}
        self.received: list[Json] = []
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.TemporaryDirectory() as directory:
            subprocess.run(SELF_SIGN.split(), cwd=directory, check=True, capture_output=True)
            tls.load_cert_chain(Path(directory, "cert.pem"), Path(directory, "key.pem"))
            self.ca_bundle = base64.b64encode(Path(directory, "cert.pem").read_bytes()).decode()
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def client_config(self, response: Json) -> Json:
        """Returns the configuration of a new path with this AdmissionResponse, whose patch is not encoded yet."""
        if "patch" in response:
            response = response | {"patch": base64.b64encode(compact(response["patch"]).encode()).decode()}
        path = "/" + unique_name()
        self.responses[path] = response
        return self._client_config(path)

    def hanging_client_config(self) -> Json:
        """Returns the configuration of a path that never responds."""
        return self._client_config(HANGING_PATH)

    def _client_config(self, path: str) -> Json:
        return {"url": f"https://127.0.0.1:{self.server_port}{path}", "caBundle": self.ca_bundle}


class Handler(BaseHTTPRequestHandler):
    server: Webhook
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(OSError):  # Servers drop their idle connections without notice.
            super().handle()

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        path = self.path.partition("?")[0]
        if path == HANGING_PATH:
            return  # The connection stays open until the server gives up.
        self.server.received.append({"path": path, **review})
        response = {"uid": review["request"]["uid"], "allowed": True} | self.server.responses[path]
        body = compact({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
