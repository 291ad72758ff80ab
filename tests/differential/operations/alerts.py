"""The alerts that rules such as kube-prometheus's raise after healthy traffic, and after each of several faults."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from ...support.testbed import MERGE_PATCH, Client, Request, SetupError, run, tls_context
from ..server import Server
from ..suites._webhook import Webhook
from . import metrics
from .control_plane import ControlPlane, Observations
from .rules import Rules

# So many that a server's own requests do not decide whether a share exceeds its threshold.
REQUESTS = 50
ORDINARY_ROUNDS = 10


@dataclass(frozen=True)
class Phase:
    name: str
    is_fault: bool


def compare(reference: ControlPlane, candidate: ControlPlane, rules: Rules) -> tuple[Observations, Observations]:
    expected = _observe(reference, rules)
    actual = _observe(candidate, rules)

    # Two servers without alerts would agree about everything.
    for phase, alerts in expected.items():
        if phase.is_fault and not alerts:
            raise SetupError(f"{rules.file} raises no alert on the reference after {phase.name}")

    for phase in expected:
        print(f"after {phase.name}:\n  upstream: {_names(expected[phase])}\n  kuorum:   {_names(actual[phase])}")
    return _observations(expected), _observations(actual)


def _observe(plane: ControlPlane, rules: Rules) -> dict[Phase, set[str]]:
    ca = _certificate(plane, "ca", days=365)
    with Webhook() as webhook, plane.serving(f"--client-ca-file={ca}.crt") as server:
        before = metrics.scrape(server)
        scrapes = {
            phase: _scrape_after_ordinary_requests(server) for phase in _send_traffic(plane, server, webhook, ca)
        }
        webhook.shutdown()

    # These are about programs that do not run here, such as KubeletDown.
    unrelated = rules.alerts("", "")
    alerts = {}
    for phase, after in scrapes.items():
        alerts[phase] = rules.alerts(before, after) - unrelated
        before = after
    return alerts


def _send_traffic(plane: ControlPlane, server: Server, webhook: Webhook, ca: Path) -> Iterator[Phase]:
    """Yields each phase when its traffic has been sent."""
    metrics.send_requests(server)
    _authenticate(server, _certificate(plane, "client", days=30, ca=ca))
    yield Phase("healthy traffic", is_fault=False)

    _authenticate(server, _certificate(plane, "client", days=3, ca=ca))
    yield Phase("a client certificate with three days left", is_fault=True)

    _authenticate(server, _certificate(plane, "client", days=1, ca=ca))
    yield Phase("a client certificate on its last day", is_fault=True)

    metrics.call_slow_webhook(server, webhook)
    yield Phase("a slow webhook", is_fault=False)

    _fail_writes(server, webhook)
    yield Phase("writes that fail with 500", is_fault=True)

    future_list = Request("GET", f"{metrics.TEMPLATES}?resourceVersion={1 << 62}")
    with ThreadPoolExecutor(REQUESTS) as clients:
        list(clients.map(lambda request: _expect(server, request, 504), [future_list] * REQUESTS))
    yield Phase("reads that fail with 504", is_fault=True)

    with ThreadPoolExecutor(REQUESTS) as clients:
        list(clients.map(metrics.run_into_timeout, [server] * REQUESTS))
    yield Phase("terminated requests", is_fault=True)

    # This fault lasts, so it comes last.
    metrics.register_unavailable_api(server)
    yield Phase("an unavailable APIService", is_fault=True)

    for _ in range(REQUESTS):
        _expect(server, Request("GET", "/apis/example.test/v1/widgets"), 503)
    yield Phase("requests to the unavailable APIService", is_fault=True)


def _scrape_after_ordinary_requests(server: Server) -> str:
    """A burn rate has no value unless there are writes, and reads of every scope."""
    namespace = "/api/v1/namespaces/default"
    for _ in range(ORDINARY_ROUNDS):
        server.client.require(Request("PATCH", namespace, {}, MERGE_PATCH))
        for path in namespace, metrics.TEMPLATES, "/api/v1/podtemplates":
            server.client.require(Request("GET", path))
    return metrics.scrape(server)


def _certificate(plane: ControlPlane, name: str, *, days: int, ca: Path | None = None) -> Path:
    """Returns the path of the certificate and its key, without `.crt` and `.key`."""
    path = plane.directory / name
    key = plane.new_key(f"{name}.key")
    flags = ["-key", str(key), "-subj", f"/CN={name}", "-days", str(days), "-out", f"{path}.crt"]
    if ca:
        flags += ["-CA", f"{ca}.crt", "-CAkey", f"{ca}.key", "-addext", "basicConstraints=CA:FALSE"]
    run("openssl", "req", "-x509", *flags)
    return path


def _authenticate(server: Server, certificate: Path) -> None:
    with Client(server.url, tls=tls_context(certificate)) as client:
        client.get("/api")


def _fail_writes(server: Server, webhook: Webhook) -> None:
    """Uses the webhook for Secrets that `call_slow_webhook` has registered."""
    for response in webhook.responses.values():
        response.update(allowed=False, status={"code": 500})
    for _ in range(REQUESTS):
        _expect(server, Request("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "a"}}), 500)


def _expect(server: Server, request: Request, code: int) -> None:
    with server.client.stream(request, timeout=30) as response:
        body = response.read()
    if response.status != code:
        raise SetupError(f"{request.method} {request.path} got {response.status} instead of {code}: {body!r}")


def _names(alerts: set[str]) -> str:
    return ", ".join(sorted({alert.partition("{")[0] for alert in alerts})) or "no alert"


def _observations(alerts: dict[Phase, set[str]]) -> Observations:
    return {f"after {phase.name}, {alert}": True for phase in alerts for alert in alerts[phase]}
