"""The warnings and Events after a restart with flags that are unwise, or that no longer suit the stored objects."""

import re
from contextlib import suppress

from ...support.testbed import TOKEN, Request, SetupError
from ..server import Server
from .control_plane import ControlPlane, Observations

NETWORKING = "/apis/networking.k8s.io/v1"
CHANGED_FLAGS = [
    "--service-cluster-ip-range=10.1.0.0/16",
    "--service-node-port-range=31000-32000",
    "--authorization-mode=AlwaysAllow",
    "--requestheader-username-headers=User",
    "--requestheader-group-headers=Group",
    "--requestheader-extra-headers-prefix=Extra-",
    "--service-account-max-token-expiration=2h",
    "--tls-cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "--watch-cache-sizes=secrets#100",
]
# Each pattern fits the wording of both servers.
WARNINGS = [
    r"anonymous.*AlwaysAllow|AlwaysAllow.*anonymous",
    r"requestheader-username-headers.*X-Remote-User",
    r"requestheader-group-headers.*X-Remote-Group",
    r"requestheader-extra-headers-prefix.*X-Remote-Extra-",
    r"service-account-max-token-expiration",
    r"TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    r"watch-cache-size.*secrets",
    r"duplicate token",
    r"empty token",
]
REASONS = {"ClusterIPOutOfRange", "KubernetesDefaultServiceCIDRInconsistent", "PortOutOfRange"}


def compare(reference: ControlPlane, candidate: ControlPlane) -> tuple[Observations, Observations]:
    return observe(reference), observe(candidate)


def observe(plane: ControlPlane) -> Observations:
    with plane.serving() as server:
        _create_service_without_cidr(server)

    plane.write("tokens.csv", f"{TOKEN},admin,admin,system:masters\n,a,a\ntwice,b,b\ntwice,c,c\n")
    with plane.serving(*CHANGED_FLAGS) as server:
        with suppress(SetupError):  # A missing Event is a difference.
            server.wait_until("the Events exist", lambda server: _events(server).keys() >= REASONS)
        events = {f"the Event {reason}": event for reason, event in _events(server).items()}

    warnings = "\n".join(re.findall(r"(?m)^.*(?:\bW\d{4} |WARN).*", plane.log.read_text()))
    return events | {f"a warning like {text}": bool(re.search(text, warnings, re.IGNORECASE)) for text in WARNINGS}


def _create_service_without_cidr(server: Server) -> None:
    cidr = {"metadata": {"name": "extra"}, "spec": {"cidrs": ["10.9.0.0/24"]}}
    server.client.require(Request("POST", f"{NETWORKING}/servicecidrs", cidr))

    spec = {"type": "NodePort", "clusterIP": "10.9.0.9", "ports": [{"port": 80, "nodePort": 30080}]}
    create = Request("POST", "/api/v1/namespaces/default/services", {"metadata": {"name": "web"}, "spec": spec})
    server.wait_until("the ServiceCIDR is in use", lambda server: server.send(create).ok)
    server.client.require(Request("DELETE", f"{NETWORKING}/servicecidrs/extra"))


def _events(server: Server) -> Observations:
    return {
        event["reason"]: [event["type"], event["reportingComponent"], event["involvedObject"]["name"], event["message"]]
        for event in server.client.get("/api/v1/events")["items"]
    }
