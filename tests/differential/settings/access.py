"""Finds out who each of a fixed set of clients is to a server, and what it may do."""

from contextlib import closing

from ...support.testbed import Request
from ..documents import compact, dig
from ..server import Server
from .fixtures import ADMIN_TOKEN, Fixtures

# What each client's requests came to, by `client: request`.
Access = dict[str, str]

REVIEW = Request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", {})
READS = ["/livez/ping", "/api/v1/namespaces/default/secrets"]
PROXY_HEADERS = [
    ("X-Remote-User", "root"),
    ("X-Remote-Uid", "0"),
    ("X-Remote-Group", "system:masters"),
    ("X-Remote-Extra-Scope", "all"),
]
# It names a certificate, and those differ between runs.
CREDENTIAL_ID = "authentication.kubernetes.io/credential-id"


def observe(url: str, fixtures: Fixtures) -> Access:
    access = _administer(url)
    tokens = {
        "anonymous": "",
        "static token": "alice-token",
        "webhook token": "webhook-token",
        "ID token": fixtures.id_token(),
        "ID token of another team": fixtures.id_token(team="b", groups=["system:masters"]),
        "ID token for another audience": fixtures.id_token(aud="b"),
        "ID token with an unverified address": fixtures.id_token(email_verified=False),
    }
    for client, token in tokens.items():
        access |= _try(client, Server(url, token), [])
    for name in ["bob", "front", "rear", "stranger"]:
        for client, headers in [(f"certificate {name}", []), (f"certificate {name} as a proxy", PROXY_HEADERS)]:
            access |= _try(client, Server(url, "", fixtures.directory / name), headers)
    return {request: fixtures.mask(result) for request, result in access.items()}


def _try(client: str, server: Server, headers: list[tuple[str, str]]) -> Access:
    with closing(server):
        review = server.send(Request(REVIEW.method, REVIEW.path, REVIEW.body, headers=tuple(headers)))
        user = dig(review.json, ["status", "userInfo"]) or {}
        extra = sorted(item for item in user.get("extra", {}).items() if item[0] != CREDENTIAL_ID)
        identity = [user.get("username"), user.get("uid"), sorted(user.get("groups", [])), extra]
        access = {f"{client}: identity": f"{review.status} {compact(identity) if user else ''}"}
        for path in READS:
            access[f"{client}: GET {path}"] = str(server.send(Request("GET", path, headers=tuple(headers))).status)
        return access


def _administer(url: str) -> Access:
    """Tries what admission and `--runtime-config` decide. Nothing is stored."""
    with closing(Server(url, ADMIN_TOKEN)) as server:
        access = {"admin: list CronJobs": str(server.get("/apis/batch/v1/cronjobs").status)}
        for name, context in [("plain", {}), ("privileged", {"privileged": True})]:
            container = {"name": "a", "image": "a:1", "securityContext": context}
            pod = {"metadata": {"name": "a"}, "spec": {"containers": [container]}}
            response = server.send(Request("POST", "/api/v1/namespaces/default/pods?dryRun=All", pod))
            spec = dig(response.json, ["spec"]) or {}
            tolerations = sorted(compact(sorted(each.items())) for each in spec.get("tolerations", []))
            mutated = [dig(spec, ["containers", 0, "imagePullPolicy"]), spec.get("nodeSelector"), tolerations]
            access[f"admin: create a {name} pod"] = f"{response.status} {compact(mutated) if spec else ''}"
        return access
