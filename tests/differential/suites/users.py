"""Requests of a service account under generated roles: authorization, escalation checks and impersonation."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from ...support.testbed import MERGE_PATCH, Request
from ..documents import Json, compact, dig
from ..pair import Exchange, Pair
from ..server import Response, Server
from ..suite import Suite
from ._scenario import Create, access, named, several, some_fields, temporary_objects, unique_name

NAMESPACE = "users"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
RBAC = "rbac.authorization.k8s.io"
ROLES = {"ClusterRole": f"/apis/{RBAC}/v1/clusterrole", "Role": f"/apis/{RBAC}/v1/namespaces/{NAMESPACE}/role"}
VERBS = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "*"]
MODES = ["user-info", "serviceaccount", "arbitrary-node"]
IDENTITIES = ["users", "groups", "serviceaccounts", "nodes", "uids", "userextras/example.com/team", "*"]
# The groups, resources and verbs from which one rule draws.
TOPICS = [
    (["", "apps", "*"], ["pods", "pods/status", "pods/*", "*/scale", "deployments", "secrets", "*"], VERBS),
    ([RBAC], ["roles", "clusterroles", "rolebindings", "*"], ["bind", "escalate", "get"]),
    (["", "authentication.k8s.io"], IDENTITIES, ["impersonate", *(f"impersonate:{mode}" for mode in MODES)]),
    (["*"], ["selfsubjectreviews", "*"], [f"impersonate-on:{mode}:create" for mode in MODES]),
]
URLS = ["/nothing", "/nothing/", "/nothing/*", "/nothing/a", "/no*", "*"]
NAMES = ["a", "b", "*"]
COLLECTIONS = [f"{CORE}/pods", f"{CORE}/secrets", f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"]
USERS = [
    "a",
    "b",
    "<a>",
    "system:anonymous",
    "system:node:a",
    "system:node:",
    f"system:serviceaccount:{NAMESPACE}:a",
    "system:serviceaccount:a",
]
GROUPS = ["a", "b", "", "system:masters", "system:authenticated", "system:unauthenticated"]
EXTRA_KEYS = ["example.com%2Fteam", "example.com%2F%41", "team", "a_b%2Fc", "a%2F%20", "%zz"]


class Users(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        pair.create_namespace(NAMESPACE)

    def case(self, rng: Random) -> Iterator[Exchange]:
        account = unique_name()
        with temporary_objects(self.pair) as create:
            create(f"{CORE}/serviceaccounts", account, {})
            token = Request("POST", f"{CORE}/serviceaccounts/{account}/token", {"spec": {}})
            tokens = {server: server.send(token).json["status"]["token"] for server in self.pair.servers}
            # With two bindings in one scope, the reason for a decision would depend on the order of a Go map.
            roles = {kind: self.grant(rng, create, kind, account) for kind in ROLES}
            for _ in range(40):
                generate = rng.choice([plain_request, review, role_write, impersonation])
                request = binding_write(rng, account) if rng.random() < 0.1 else generate(rng)
                yield self.send_as(tokens, request, roles)

    def grant(self, rng: Random, create: Create, kind: str, account: str) -> Json:
        """Binds a role to the account, and waits until that is in force. The role is sometimes missing."""
        probe = {"apiGroups": [""], "resources": [kind], "verbs": ["probe"]}
        writes = {"apiGroups": [RBAC], "resources": ["*"], "verbs": ["create", "patch"]}
        rules = [rule(rng, kind) for _ in range(rng.randint(2, 10))] if rng.random() < 0.9 else []
        if rules:
            create(f"{ROLES[kind]}s", account, {"rules": [*rules, writes, probe]})
        subjects = [{"kind": "User", "name": account + kind}, *several(rng, subjects_for(account))]
        create(f"{ROLES[kind]}bindings", account, {"roleRef": {"kind": kind, "name": account}, "subjects": subjects})

        def in_force(server: Server) -> object:
            status = access(server, {"user": account + kind}, verb="probe", resource=kind, namespace=NAMESPACE)
            return status["allowed"] if rules else account in status.get("reason", "")

        self.pair.wait_until("the binding is in force", in_force)
        return rules

    def send_as(self, tokens: dict[Server, str], request: Request, roles: Json) -> Exchange:
        def ask(server: Server) -> Response:
            response = server.send(request.with_token(tokens[server]))
            if dig(response.json, ["kind"]) != "SelfSubjectRulesReview":
                return response
            # The order of rules is that of a Go map. Distributions add public URLs of their own.
            status = response.json["status"]
            generated = (each for each in status["nonResourceRules"] if each["nonResourceURLs"][0] in URLS)
            status["nonResourceRules"] = sorted(generated, key=compact)
            status["resourceRules"].sort(key=compact)
            return replace(response, body=compact(response.json).encode())

        return self.pair.exchange(f"{request}\nwith the rules {compact(roles)}", ask)


def subjects_for(account: str) -> list[Json]:
    return [
        {"kind": "ServiceAccount", "name": account, "namespace": NAMESPACE},
        {"kind": "ServiceAccount", "name": account, "namespace": "default"},
        {"kind": "User", "name": f"system:serviceaccount:{NAMESPACE}:{account}"},
        {"kind": "Group", "name": f"system:serviceaccounts:{NAMESPACE}"},
    ]


def rule(rng: Random, kind: str) -> Json:
    if kind == "ClusterRole" and rng.random() < 0.15:
        return {"nonResourceURLs": several(rng, URLS), "verbs": several(rng, ["get", "post", "*"])}
    groups, resources, verbs = (several(rng, choices) for choices in rng.choice(TOPICS))
    names = some_fields(rng, {"resourceNames": [several(rng, NAMES)]})
    return {"apiGroups": groups, "resources": resources, "verbs": verbs, **names}


def plain_request(rng: Random) -> Request:
    """The namespace has no such objects, so a request that is allowed changes nothing."""
    target = rng.choice(["/a", "/b", "/a/status", "/a/scale", "?resourceVersion=0", "?fieldSelector=metadata.name%3Da"])
    path = rng.choice(COLLECTIONS) + target
    if rng.random() < 0.2:
        return Request("PATCH", path, {}, MERGE_PATCH)
    return Request(rng.choice(["GET", "GET", "DELETE"]), path)


def review(rng: Random) -> Request:
    reviews = "/apis/authorization.k8s.io/v1/selfsubject"
    if rng.random() < 0.1:
        return Request("POST", reviews + "rulesreviews", {"spec": {"namespace": rng.choice([NAMESPACE, "a", ""])}})
    group, resource, verb = (rng.choice(choices) for choices in rng.choice(TOPICS))
    resource, _, subresource = resource.partition("/")
    attributes = {"group": group, "resource": resource, "subresource": subresource, "verb": verb}
    attributes |= some_fields(rng, {"namespace": [NAMESPACE, NAMESPACE, "a"], "name": NAMES}, 0.7)
    url = {"path": rng.choice(URLS), "verb": rng.choice(["get", "post", "GET"])}
    spec = {"resourceAttributes": attributes} if rng.random() < 0.8 else {"nonResourceAttributes": url}
    return Request("POST", reviews + "accessreviews", {"spec": spec})


def role_write(rng: Random) -> Request:
    kind = rng.choice(list(ROLES))
    role = some_fields(rng, {"aggregationRule": [{}, {"clusterRoleSelectors": [{}]}]}, 0.1)
    role["rules"] = [rule(rng, "ClusterRole") for _ in range(rng.randint(0, 2))]
    return Request("POST", f"{ROLES[kind]}s?dryRun=All", named(rng.choice(NAMES), role))


def binding_write(rng: Random, account: str) -> Request:
    bindings = rng.choice(list(ROLES.values())) + "bindings"
    role = {"kind": rng.choice([*ROLES, *ROLES, "Other"]), "name": rng.choice([account, "a", "cluster-admin"])}
    if rng.random() < 0.3:
        patch = rng.choice([{"roleRef": role}, {"subjects": None}, {"metadata": {"finalizers": ["example.com/a"]}}])
        return Request("PATCH", f"{bindings}/{account}?dryRun=All", patch, MERGE_PATCH)
    return Request("POST", f"{bindings}?dryRun=All", named("a", {"roleRef": role}))


def impersonation(rng: Random) -> Request:
    optional = {"Impersonate-Uid": ["a", ""], "Impersonate-Extra-" + rng.choice(EXTRA_KEYS): ["a", "b", ""]}
    headers = [
        ("Impersonate-User", rng.choice(USERS) if rng.random() < 0.99 else ""),
        *some_fields(rng, optional).items(),
    ]
    headers += [("Impersonate-Group", group) for group in several(rng, GROUPS, 0, rng.choice([0, 1, 4]))]
    return Request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", {}, headers=tuple(headers))


SUITE = Users
