"""Generates valid configuration files, and makes random mistakes in them.

Every address is the mock's or a socket in the fixtures' directory, and no mistake turns it into another valid one.
"""

from collections.abc import Iterator
from random import Random

from ..documents import Json, clone, members

CONFIG = "apiserver.config.k8s.io/v1"
AES_KEY = "A" * 43 + "="
# Without these, a server would connect to a default address, or wait a minute for an issuer that it does not trust.
KEPT = {"endpoint", "certificateAuthority"}
# Values that are wrong or unusual for a field.
ODD_VALUES: dict[str, list[Json]] = {
    "apiVersion": [f"{CONFIG}alpha1", f"{CONFIG}beta1", "v2"],
    "audienceMatchPolicy": ["MatchAll"],
    "authorizedTTL": ["-1s", "0s", "1"],
    "certificateAuthority": ["not PEM"],
    "discoveryURL": ["$MOCK", "$MOCK/a#b"],
    "endpoint": ["unix:$DIR/socket", "unix-abstract:kuorum-differential", "ftp://%zz"],
    "enforce": ["Baseline"],
    "enforce-version": ["1.30", "v1.30"],
    "expression": ["claims.email", "claims.email // claims.email_verified", "1", "true", "request.user", " "],
    "failurePolicy": ["Ignore"],
    "key": ["-a..b/c", "a", "k8s.io/a", "Example.com/a", "example.com/a@b"],
    "kubeConfigFile": ["kubeconfig", "$DIR/missing"],
    "level": ["metadata"],
    "matchConditionSubjectAccessReviewVersion": ["v1beta1", "v9"],
    "name": ["Upper", "other"],
    "namespaces": [["kube-*"]],
    "nonResourceURLs": [["a"], ["/*/a"]],
    "omitStages": [["Never"]],
    "operator": ["Near"],
    "proxyProtocol": ["Direct", "GRPC", "HTTPConnect", "SOCKS"],
    "qps": [0, -1],
    "resources": [["*"], ["Secrets"], ["secrets.extensions"]],
    "samplingRatePerMillion": [-1, 1_000_001],
    "secret": ["AAAA", "not base64"],
    "timeout": ["31s", "0s", "-1s"],
    "type": ["AlwaysAllow", "AlwaysDeny", "RBAC", "InClusterConfig", "Unknown"],
    "url": ["$MOCK/%zz", "$MOCK?a=b", "ftp://%zz"],
}
# Fields that are valid in one place, and tempting in others.
MISPLACED: dict[str, Json] = {
    "as-groups": ["a"],
    "claim": "team",
    "insecure-skip-tls-verify": True,
    "message": "m",
    "prefix": "p:",
    "requiredValue": "a",
    "tlsConfig": {},
    "transport": {},
    "unknown": "a",
    "username": "a",
}


def some(rng: Random, *items: Json) -> list[Json]:
    return [item for item in items if rng.random() < 0.5]


def authentication(rng: Random, anonymous: Json) -> Json:
    issuer = {"url": "$MOCK", "certificateAuthority": "$MOCK_CA", "audiences": ["a"]}
    issuer |= rng.choice([{}, {"audiences": ["a", "b"], "audienceMatchPolicy": "MatchAny"}])
    issuer |= rng.choice([{}, {"discoveryURL": "$MOCK/discovery"}])
    usernames = [
        {"claim": "sub", "prefix": "o:"},
        {"claim": "email", "prefix": ""},
        {"expression": "claims.email_verified == true ? claims.email : claims.sub"},
    ]
    mappings = {
        "username": rng.choice(usernames),
        "groups": rng.choice(
            [{}, {"claim": "groups", "prefix": rng.choice(["", "o:"])}, {"expression": "claims.team"}]
        ),
        "uid": rng.choice([{"claim": "sub"}, {"expression": "claims.team"}]),
        "extra": some(rng, {"key": "example.com/team", "valueExpression": "claims.team"}),
    }
    claim_rules = [{"claim": "team", "requiredValue": "a"}, {"expression": "claims.email_verified == true"}]
    jwt = {
        "issuer": issuer,
        "claimMappings": mappings,
        "claimValidationRules": some(rng, *claim_rules),
        "userValidationRules": some(rng, {"expression": "!('system:masters' in user.groups)", "message": "m"}),
    }
    document = {"apiVersion": CONFIG, "kind": "AuthenticationConfiguration", "jwt": [jwt]}
    return document | ({"anonymous": anonymous} if anonymous else {})


def anonymous_setting(rng: Random) -> Json:
    limited = {"enabled": True, "conditions": [{"path": "/livez/ping"}]}
    return rng.choice([None, {"enabled": False}, {"enabled": True}, limited])


def authorization(rng: Random, modes: list[str], revision: int) -> Json:
    """The revision makes the file differ from earlier ones, because kube-apiserver skips an equal one silently."""
    conditions = some(rng, {"expression": "has(request.resourceAttributes)"}, {"expression": "request.user != 'bob'"})
    webhook = {
        "timeout": "20s",
        "authorizedTTL": f"{revision + 1}m",
        "subjectAccessReviewVersion": rng.choice(["v1", "v1beta1"]),
        "matchConditionSubjectAccessReviewVersion": "v1",
        "failurePolicy": rng.choice(["Deny", "NoOpinion"]),
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": rng.choice(["$DIR/working", "$DIR/broken"])},
        "matchConditions": conditions,
    }
    authorizers: list[Json] = [{"type": mode, "name": mode.lower()} for mode in modes]
    authorizers.append({"type": "Webhook", "name": f"hook-{revision}", "webhook": webhook})
    rng.shuffle(authorizers)
    return {"apiVersion": CONFIG, "kind": "AuthorizationConfiguration", "authorizers": authorizers}


def kubeconfig(path: str) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": f"$MOCK/{path}", "certificate-authority": "$DIR/others.crt"}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
    }


def plugin_settings(rng: Random) -> dict[str, Json]:
    toleration = {"key": "a", "operator": "Exists"}
    return {
        "PodSecurity": {
            "apiVersion": "pod-security.admission.config.k8s.io/v1",
            "kind": "PodSecurityConfiguration",
            "defaults": {"enforce": rng.choice(["baseline", "restricted"]), "enforce-version": "latest"},
            "exemptions": {"namespaces": [rng.choice(["default", "other"])], "runtimeClasses": ["a"]},
        },
        "ResourceQuota": {
            "apiVersion": CONFIG,
            "kind": "ResourceQuotaConfiguration",
            "limitedResources": [{"resource": "pods", "matchContains": [rng.choice(["pods", "cpu"])]}],
        },
        "EventRateLimit": {
            "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
            "kind": "Configuration",
            "limits": [{"type": "Server", "qps": 100, "burst": 100}],
        },
        "PodTolerationRestriction": {
            "apiVersion": "podtolerationrestriction.admission.k8s.io/v1alpha1",
            "kind": "Configuration",
            "default": [toleration],
            "whitelist": some(rng, dict(toleration)),
        },
        "ValidatingAdmissionWebhook": {
            "apiVersion": CONFIG,
            "kind": "WebhookAdmissionConfiguration",
            "kubeConfigFile": "$DIR/working",
        },
    }


def admission(settings: dict[str, Json]) -> Json:
    plugins = [{"name": name, "configuration": configuration} for name, configuration in settings.items()]
    return {"apiVersion": CONFIG, "kind": "AdmissionConfiguration", "plugins": plugins}


def audit_policy(rng: Random) -> Json:
    resources = [{"group": "apps", "resources": ["deployments"], "resourceNames": ["a"]}]
    rules = [{"level": "None", "nonResourceURLs": ["/livez*"]}, {"level": "Request", "resources": resources}]
    return {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": some(rng, "Panic"), "rules": rules}


def encryption(rng: Random) -> Json:
    """Only Secrets are encrypted, and none is stored, so that the next configuration can read the same store."""
    keyed = {rng.choice(["aescbc", "aesgcm", "secretbox"]): {"keys": [{"name": "a", "secret": AES_KEY}]}}
    rule = {"resources": ["secrets"], "providers": [keyed, {"identity": {}}]}
    return {"apiVersion": CONFIG, "kind": "EncryptionConfiguration", "resources": [rule]}


def egress(rng: Random) -> Json:
    tls = {"caBundle": "$DIR/others.crt", "clientCert": "$DIR/bob.crt", "clientKey": "$DIR/bob.key"}
    connections = [
        {"proxyProtocol": "Direct"},
        {"proxyProtocol": "GRPC", "transport": {"uds": {"udsName": "$DIR/socket"}}},
        {"proxyProtocol": "HTTPConnect", "transport": {"tcp": {"url": "$MOCK", "tlsConfig": tls}}},
    ]
    selections = [{"name": "cluster", "connection": rng.choice(connections)}]
    kind = "EgressSelectorConfiguration"
    return {"apiVersion": "apiserver.k8s.io/v1beta1", "kind": kind, "egressSelections": selections}


def tracing(rng: Random) -> Json:
    document = {"apiVersion": CONFIG, "kind": "TracingConfiguration", "endpoint": "unix://$DIR/socket"}
    return document | {"samplingRatePerMillion": rng.choice([0, 1])}


def with_mistake(rng: Random, document: Json) -> Json:
    """Drops, empties, repeats, mistypes, replaces or adds one field. The result may still be valid."""
    document = clone(document)
    parent, key = rng.choice(list(_places(document)))
    value, choices = parent[key], list[Json](ODD_VALUES.get(key, []) * 2)
    if key not in KEPT:
        choices += [None, "" if isinstance(value, str) else "text"]
    if isinstance(value, list):
        choices += [value + value, []]
    if isinstance(value, dict):
        choices += [value | {name: MISPLACED[name]} for name in rng.sample(sorted(MISPLACED), 4)]
    parent[key] = rng.choice(choices)
    if parent[key] is None:
        del parent[key]
    return document


def _places(document: Json) -> Iterator[tuple[Json, Json]]:
    for key, value in members(document):
        yield document, key
        yield from _places(value)
