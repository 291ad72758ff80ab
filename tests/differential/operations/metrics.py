"""The stable metrics, and those of kube-prometheus's rules, after the same traffic."""

import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass

from ...support.testbed import APPLY, MERGE_PATCH, Client, Request, run, tls_context
from ..server import Server
from ..suites._webhook import Webhook
from .control_plane import ControlPlane, Observations

# What the rules and the API server's dashboard select in kube-prometheus 4d719f1d, except for go_goroutines.
USED_BY_RULES = {
    "aggregator_unavailable_apiservice",
    "aggregator_unavailable_apiservice_total",
    "apiserver_client_certificate_expiration_seconds",
    "apiserver_request_sli_duration_seconds",
    "apiserver_request_terminations_total",
    "apiserver_request_total",
    "kubernetes_build_info",
    "process_cpu_seconds_total",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
    "rest_client_requests_total",
    "workqueue_adds_total",
    "workqueue_depth",
    "workqueue_queue_duration_seconds",
}
# No server uses these resources itself, so the values of their series follow from the traffic.
RESOURCES = {"podtemplates", "componentstatuses", "deviceclasses"}
TEMPLATES = "/api/v1/namespaces/default/podtemplates"
COUNTS = {
    "apiserver_longrunning_requests",
    "apiserver_request_duration_seconds_count",
    "apiserver_request_sli_duration_seconds_count",
    "apiserver_request_total",
    "apiserver_requested_deprecated_apis",
    "apiserver_response_sizes_count",
}
WEBHOOK_SECONDS = 5


@dataclass
class Sample:
    name: str
    labels: dict[str, str]
    value: float


def compare(reference: ControlPlane, candidate: ControlPlane) -> tuple[Observations, Observations]:
    expected = _scrape_after_traffic(reference)
    actual = _scrape_after_traffic(candidate)
    names = USED_BY_RULES | set(re.findall(r"# HELP (\w+) \[STABLE\]", expected))

    # A further bucket breaks no query.
    buckets = _buckets(expected, names)
    return (
        _shapes(expected, names) | _values(expected) | dict.fromkeys(buckets, True),
        _shapes(actual, names) | _values(actual) | dict.fromkeys(buckets & _buckets(actual, names), True),
    )


def _scrape_after_traffic(plane: ControlPlane) -> str:
    client = plane.directory / "client"
    key = str(plane.new_key("client.key"))
    run("openssl", "req", "-x509", "-key", key, "-subj", "/CN=client", "-out", f"{client}.crt")

    flags = ["--runtime-config=api/beta=true", f"--client-ca-file={client}.crt"]
    with Webhook() as webhook, plane.serving(*flags) as server:
        with Client(server.url, tls=tls_context(client)) as with_certificate:
            with_certificate.get("/api")
        register_unavailable_api(server)
        send_requests(server)
        run_into_timeout(server)
        call_slow_webhook(server, webhook)
        webhook.shutdown()
        # Without a version, upstream waits for a current cache, and ends the watch if etcd reports no progress.
        with server.client.stream(Request("GET", f"{TEMPLATES}?watch=1&resourceVersion=0")):
            return scrape(server)


def scrape(server: Server) -> str:
    return server.send(Request("GET", "/metrics", accept="text/plain")).body.decode()


def _create(name: str) -> Request:
    pod = {"spec": {"containers": [{"name": "a", "image": "b"}]}}
    return Request("POST", TEMPLATES, {"metadata": {"name": name}, "template": pod})


def send_requests(server: Server) -> None:
    applied = {"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "a"}}
    for request in [
        _create("a"),
        _create("a"),
        _create("not valid"),
        Request("DELETE", "/apis/resource.k8s.io/v1/deviceclasses/missing?dryRun=All"),
        Request("GET", "/api/v1/podtemplates"),
        Request("GET", TEMPLATES),
        Request("GET", f"{TEMPLATES}?fieldSelector=metadata.name=a"),
        Request("GET", f"{TEMPLATES}/a"),
        Request("GET", f"{TEMPLATES}/missing"),
        Request("PUT", f"{TEMPLATES}/a", _create("a").body),
        Request("PATCH", f"{TEMPLATES}/a", {}, MERGE_PATCH),
        Request("PATCH", f"{TEMPLATES}/a?fieldManager=m", applied, APPLY),
        Request("DELETE", f"{TEMPLATES}/a"),
        Request("DELETE", TEMPLATES),
        Request("GET", "/api/v1/componentstatuses/etcd-0"),
        Request("GET", "/apis/resource.k8s.io/v1beta1/deviceclasses"),
        Request("GET", "/apis/networking.k8s.io/v1beta1/servicecidrs"),
    ]:
        server.send(request)


def run_into_timeout(server: Server) -> None:
    without_body = Request("POST", "/api/v1/namespaces?timeout=1s", headers=(("Content-Length", "10"),))
    with suppress(OSError), server.client.stream(without_body, timeout=4):
        pass


def register_unavailable_api(server: Server) -> None:
    spec = {
        "group": "example.test",
        "version": "v1",
        "service": {"namespace": "default", "name": "missing"},
        "groupPriorityMinimum": 1,
        "versionPriority": 1,
    }
    path = "/apis/apiregistration.k8s.io/v1/apiservices"
    server.client.require(Request("POST", path, {"metadata": {"name": "v1.example.test"}, "spec": spec}))
    server.wait_until("the API is unavailable", lambda server: b"ServiceNotFound" in server.get(path).body)


def call_slow_webhook(server: Server, webhook: Webhook) -> None:
    client_configs = {"podtemplates": webhook.hanging_client_config(), "secrets": webhook.client_config({})}
    hooks = [
        {
            "name": f"{resource}.example.test",
            "clientConfig": client_config,
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [resource]}],
            "failurePolicy": "Ignore",
            "timeoutSeconds": WEBHOOK_SECONDS,
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        for resource, client_config in client_configs.items()
    ]
    path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    server.client.require(Request("POST", path, {"metadata": {"name": "slow"}, "webhooks": hooks}))

    probe = Request("POST", "/api/v1/namespaces/default/secrets?dryRun=All", {"metadata": {"name": "probe"}})
    server.wait_until("the webhooks are called", lambda server: server.send(probe).ok and webhook.received)
    server.client.require(_create("slow"))


def samples(text: str) -> list[Sample]:
    lines = re.findall(r"(?m)^(\w+)(?:\{(.*)\})? (\S+)$", text)
    return [Sample(name, dict(re.findall(r'(\w+)="(.*?)"', labels)), float(value)) for name, labels, value in lines]


def _shapes(text: str, names: set[str]) -> Observations:
    types = re.findall(r"# TYPE (\w+) (\w+)", text)
    seen: Observations = {f"the type of {name}": kind for name, kind in types if name in names}
    for sample in samples(text):
        name = sample.name.removesuffix("_count")
        if name in names:
            seen |= {f"{name} has the label {label}": True for label in sample.labels}
    return seen


def _buckets(text: str, names: set[str]) -> set[str]:
    buckets = (sample for sample in samples(text) if "le" in sample.labels)
    selected = (sample for sample in buckets if sample.name.removesuffix("_bucket") in names)
    return {f"{sample.name} has the bound {float(sample.labels['le']):g}" for sample in selected}


def _values(text: str) -> Observations:
    """Returns the counts from which the alerts compute the shares of failed and of slow requests."""
    totals: Counter[str] = Counter()
    for sample in samples(text):
        is_latency = re.fullmatch(r"apiserver_request(_sli)?_duration_seconds_bucket", sample.name)
        is_fast = is_latency and float(sample.labels["le"]) == WEBHOOK_SECONDS - 1
        is_ours = sample.labels.get("resource") in RESOURCES or sample.labels.get("version") == "v1beta1"
        is_counted = is_ours and (is_fast or sample.name in COUNTS)
        if sample.value and (is_counted or sample.name == "aggregator_unavailable_apiservice"):
            labels = ",".join(f"{name}={value}" for name, value in sorted(sample.labels.items()) if value)
            totals[f"{sample.name}{{{labels}}}"] += int(sample.value)
    return dict(totals)
