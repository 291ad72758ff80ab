"""What requests hold: small patches of large objects behind a slow webhook, and leaked watches."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ..support.testbed import Request
from .failure import Failure
from .kinds import CORE, Content
from .reads import require, with_retries
from .runaway import create_namespace, post
from .servers import LEAKER, TENANT, FrontEnd
from .steps import Patches

NAMESPACE = "reports"
LARGE_OBJECTS = 4
WATCHES_MAX = 900
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


def large_object(plural: str, name: str, size: int) -> Content:
    """Has many small items, which take the most memory once they are decoded."""
    names = [f"KEY_{name}_{number}" for number in range(size // 40)]
    metadata = {"name": name, "labels": {"mark": "0000"}}
    if plural == "configmaps":
        return {"metadata": metadata, "data": dict.fromkeys(names, "1")}
    env = [{"name": each, "value": "1"} for each in names[::3]]
    return {"metadata": metadata, "template": {"spec": {"containers": [{"name": "a", "image": "a", "env": env}]}}}


@contextmanager
def slow_webhook(front_end: FrontEnd, step: Patches) -> Iterator[None]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            time.sleep(step.webhook_seconds)
            review["response"] = {"uid": review.pop("request")["uid"], "allowed": True}
            body = json.dumps(review).encode()
            self.send_response_only(HTTPStatus.OK)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    pki = front_end.log.parent / "pki"
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pki / "apiserver.crt", pki / "apiserver.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        webhook = {
            "name": "slow.memory.test",
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "timeoutSeconds": 30,
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": [step.plural]}],
            "clientConfig": {
                "url": f"https://127.0.0.1:{server.server_port}/",
                "caBundle": base64.b64encode((pki / "ca.crt").read_bytes()).decode(),
            },
        }
        post(front_end, Request("POST", WEBHOOKS, {"metadata": {"name": "slow"}, "webhooks": [webhook]}))
        try:
            yield
        finally:
            server.shutdown()


def create_large_objects(front_end: FrontEnd, step: Patches) -> None:
    create_namespace(front_end, NAMESPACE)
    for number in range(LARGE_OBJECTS):
        content = large_object(step.plural, f"r{number}", step.object_bytes)
        post(front_end, Request("POST", f"{CORE}/namespaces/{NAMESPACE}/{step.plural}", content))


def patch_at_once(front_end: FrontEnd, step: Patches) -> None:
    """The patches may wait, or get 429."""

    def patch(number: int) -> None:
        path = f"{CORE}/namespaces/{NAMESPACE}/{step.plural}/r{number % LARGE_OBJECTS}"
        request = Request("PATCH", path, {"metadata": {"labels": {"mark": f"{number:04d}"}}})
        with front_end.client(TENANT) as client:
            require(request, with_retries(client, request))

    with slow_webhook(front_end, step), ThreadPoolExecutor(step.count) as pool:
        list(pool.map(patch, range(step.count)))


def leak_watches(front_end: FrontEnd, stack: ExitStack) -> None:
    """Opens watches, each on a connection of its own, until one is refused. They last as long as the stack."""
    request = Request("GET", f"{CORE}/namespaces/default/limitranges?watch=1")
    for _ in range(WATCHES_MAX):
        try:
            response = stack.enter_context(closing(front_end.client(LEAKER).begin(request))).getresponse()
        except OSError:
            # The front-end has closed the connections of this user.
            return
        stack.enter_context(response)
        if response.status == HTTPStatus.TOO_MANY_REQUESTS:
            return
        if response.status != HTTPStatus.OK:
            raise Failure(f"{request.line}: {response.status}")
