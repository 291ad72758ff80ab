"""The flags in kube-apiserver's help, each given twice, and a raised limit of etcd. /flagz shows which values count."""

import re

from ...support.testbed import Request, SetupError, run
from ..server import Server
from .control_plane import ControlPlane, Observations

FLAGZ = "--feature-gates=ComponentFlagz=true"
# For each type of flag, a first value that no flag has by default.
FIRST_VALUES = {
    "string": "overridden",
    "int": "7777",
    "duration": "7h7m7s",
    "float": "0.0077",
    "float32": "7777",
    "ip": "127.0.0.77",
    "portRange": "7777-7778",
    "quantity": "7777",
    "Level": "7",
}
# The two values of lists, and of flags whose default cannot be given.
VALUES = {
    "allow-metric-labels": ("first,label=a", "second,label=b"),
    "api-audiences": ("first", "second"),
    "authorization-mode": ("Node", "RBAC"),
    "cors-allowed-origins": ("//first$", "//second$"),
    "disable-admission-plugins": ("Priority", "LimitRanger"),
    "disable-pod-subresources": ("attach", "exec"),
    "disabled-metrics": ("first", "second"),
    "enable-admission-plugins": ("AlwaysPullImages", "NamespaceExists"),
    "feature-gates": ("ComponentStatusz=true", "ComponentFlagz=true"),
    "kubelet-preferred-address-types": ("ExternalIP", "InternalIP"),
    "oidc-client-id": ("first", "second"),
    "oidc-issuer-url": ("first", "https://127.0.0.1:$PORT"),
    "oidc-required-claim": ("first=a", "second=b"),
    "oidc-signing-algs": ("ES256", "RS256"),
    "requestheader-allowed-names": ("first", "second"),
    "requestheader-extra-headers-prefix": ("First-", "Second-"),
    "requestheader-group-headers": ("First", "Second"),
    "requestheader-uid-headers": ("First", "X-Remote-Uid"),
    "requestheader-username-headers": ("First", "Second"),
    "runtime-config": ("batch/v1=true", "apps/v1=true"),
    "service-account-issuer": ("first", "second"),
    "service-account-key-file": ("$DIR/first.key", "$DIR/signing.key"),
    "service-cluster-ip-range": ("fd00::/112", "10.0.0.0/16"),
    "strict-transport-security-directives": ("max-age=7777", "includeSubDomains"),
    "tls-cipher-suites": ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    "tls-curve-preferences": ("23", "29"),
    "watch-cache-sizes": ("jobs.batch#0", "cronjobs.batch#0"),
}
LEFT_OUT = {
    *["help", "version"],
    # They exclude other flags, or a second value.
    *["admission-control", "allow-metric-labels-manifest", "emulated-version", "min-compatibility-version"],
    # They need further servers or certificates.
    *["etcd-servers", "etcd-servers-overrides", "tls-sni-cert-key"],
    # kuorum ignores every value of it.
    "vmodule",
    # Only OpenShift's build has it.
    "send-retry-after-while-not-ready-once",
}


def compare(reference: ControlPlane, candidate: ControlPlane) -> tuple[Observations, Observations]:
    help_text = run(reference.kube_apiserver, "--help")
    types = dict(re.findall(r"(?m)^ {2,6}(?:-\w, )?--([\w-]+) ?(\S*)", help_text))
    with reference.serving(FLAGZ) as server:
        defaults = _flagz(server)

    values = {name: _two_values(name, types[name], defaults[name]) for name in types if name not in LEFT_OUT}
    return observe(reference, values), observe(candidate, values)


def _two_values(name: str, flag_type: str, default: str) -> tuple[str, str]:
    if name in VALUES:
        return VALUES[name]
    if not flag_type:
        return "false" if default == "true" else "true", default
    if flag_type not in FIRST_VALUES:
        raise SetupError(f"--{name} of the type {flag_type} needs an entry in VALUES")
    return FIRST_VALUES[flag_type], default


def observe(plane: ControlPlane, values: dict[str, tuple[str, str]]) -> Observations:
    def expand(value: str) -> str:
        return value.replace("$DIR", str(plane.directory)).replace("$PORT", str(plane.port))

    plane.new_key("first.key")
    plane.flags.remove("--authorization-mode=Node,RBAC")  # A mode may be named only once.
    own = dict(flag.removeprefix("--").split("=", 1) for flag in plane.flags if "=" in flag)
    flags = []
    for name, (first, second) in values.items():
        last = second if name in VALUES else own.get(name, second)
        flags += [f"--{name}={expand(first)}", f"--{name}={expand(last)}"]

    with plane.serving(*flags) as server:
        shown = _flagz(server)
        kept = {f"the first --{name} counts": _has(shown.get(name, ""), expand(values[name][0])) for name in values}
        return kept | _large_objects(server)


def _has(shown: str, value: str) -> bool:
    return bool(re.search(rf"(?<!\w){re.escape(value)}(?!\w)", shown))


def _flagz(server: Server) -> dict[str, str]:
    text = server.send(Request("GET", "/flagz", accept="text/plain")).body.decode()
    return dict(re.findall(r"(?m)^([a-z][\w-]*)(?:: |[:= ])(.*)$", text))


def _large_objects(server: Server) -> Observations:
    """The sizes lie around etcd's raised --max-request-bytes, and above the limit of etcd's client."""
    seen: Observations = {}
    for size in [1_800_000, 2_000_000, 2_200_000]:
        revision = {"metadata": {"name": f"size-{size}"}, "revision": 1, "data": {"text": "x" * size}}
        response = server.send(Request("POST", "/apis/apps/v1/namespaces/default/controllerrevisions", revision))
        seen[f"a create of {size} bytes"] = [response.status, re.sub(r"\d+", "N", response.json.get("message", ""))]
    return seen
