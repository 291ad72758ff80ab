"""The certificates that generated settings refer to, and a server that is their OIDC issuer and their webhooks."""

import base64
import json
import secrets
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from ...support.testbed import run
from ..documents import Json, compact

ADMIN_TOKEN = "admin-token"
# The name, issuer and subject of each certificate. `intermediate` is a CA.
CERTIFICATES = [
    ("clients", "", "/CN=clients"),
    ("proxies", "", "/CN=proxies"),
    ("others", "", "/CN=others"),
    ("intermediate", "proxies", "/CN=intermediate"),
    ("bob", "clients", "/CN=bob/O=staff"),
    ("front", "proxies", "/CN=front"),
    ("rear", "proxies", "/CN=rear"),
    ("stranger", "others", "/CN=stranger"),
    ("mock", "others", "/CN=mock"),
]


class Fixtures(ExitStack):
    """Settings name these files as `$DIR/…`, the server as `$MOCK`, and the text of its CA as `$MOCK_CA`."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory, self.key = directory, str(directory / "signing.key")
        for certificate in CERTIFICATES:
            self._issue(*certificate)
        for first, second in [("clients", "others"), ("clients", "proxies"), ("proxies", "others")]:
            (directory / f"{first}+{second}.crt").write_text(self.read(f"{first}.crt") + self.read(f"{second}.crt"))
        (directory / "tokens").write_text(f'{ADMIN_TOKEN},admin,1,system:masters\nalice-token,alice,2,"dev,ops"\n')
        run("openssl", "genrsa", "-out", self.key, "2048")
        self.url = self._serve()

    def read(self, name: str) -> str:
        return (self.directory / name).read_text()

    def expand(self, text: str) -> str:
        text = text.replace("$MOCK_CA", self.read("others.crt").replace("\n", "\\n"))
        return text.replace("$MOCK", self.url).replace("$DIR", str(self.directory))

    def mask(self, text: str) -> str:
        return text.replace(self.url, "$MOCK").replace(str(self.directory), "$DIR")

    def id_token(self, **changes: Json) -> str:
        """Each token is new, because kube-apiserver's cache of tokens outlives a reload."""
        claims = {"iss": self.url, "aud": "a", "exp": int(time.time()) + 3600, "nonce": secrets.token_hex()}
        claims |= {"sub": "carol", "email": "carol@example.com", "email_verified": True, "team": "a", "groups": ["dev"]}
        signed = ".".join(_base64(compact(part).encode()) for part in ({"alg": "RS256", "kid": "k"}, claims | changes))
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self.key], input=signed.encode())
        return f"{signed}.{_base64(signature)}"

    def _issue(self, name: str, issuer: str, subject: str) -> None:
        path, signer = self.directory / name, self.directory / issuer
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        command += ["-subj", subject, "-keyout", f"{path}.key", "-out", f"{path}.crt"]
        if issuer:
            command += ["-CA", f"{signer}.crt", "-CAkey", f"{signer}.key"]
        if issuer and name != "intermediate":
            command += ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
        run(*command)

    def _serve(self) -> str:
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", self.key, "-noout", "-modulus").partition("=")[2])
        server = _MockServer(("127.0.0.1", 0), _Handler)
        server.key = {"kty": "RSA", "kid": "k", "alg": "RS256", "use": "sig", "n": _base64(modulus), "e": "AQAB"}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.directory / "mock.crt", self.directory / "mock.key")
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        self.enter_context(server)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return f"https://127.0.0.1:{server.server_port}"


class _MockServer(ThreadingHTTPServer):
    key: Json

    def handle_error(self, request: object, client_address: object) -> None:
        """Servers are killed in the middle of calls, and some do not trust this one."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: _MockServer

    def do_GET(self) -> None:
        """The discovery document and the key set are one."""
        url = f"https://127.0.0.1:{self.server.server_port}"
        self._respond(200, {"issuer": url, "jwks_uri": f"{url}/keys", "keys": [self.server.key]})

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        # Unlike a 500, this failure is not retried.
        code = 403 if self.path.startswith("/broken") else 200
        self._respond(code, review | {"status": _decide(review["kind"], review.get("spec", {}))})

    def log_message(self, format: str, *args: object) -> None:
        pass

    def _respond(self, code: int, document: Json) -> None:
        body = compact(document).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def _decide(kind: str, spec: Json) -> Json:
    if kind == "TokenReview":
        return {"authenticated": spec["token"] == "webhook-token", "user": {"username": "dave", "groups": ["dev"]}}
    return {"allowed": spec.get("user") == "alice", "denied": spec.get("user") == "bob"}


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
