"""What all histories share: two namespaces, a Node, two custom kinds, and webhooks that an object's label selects."""

from ...support.testbed import START_SECONDS, Request, SetupError
from ..documents import Json, dig
from ..server import Server
from ..suites._webhook import Webhook
from .history import OTHER_NAMESPACE, SHARED_NAMESPACE, SHARED_NODE, Object
from .kinds import CUSTOM_GROUP, CUSTOM_KINDS, KINDS

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
WEBHOOK_CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
WEBHOOK_LABEL = "webhook"


def must_send(server: Server, request: Request) -> None:
    response = server.send(request)
    if not response.ok:
        raise SetupError(f"{server.url} responds {response.status} {response.body!r} to {request}")


def webhook_configuration(webhook: Webhook) -> Json:
    denial = webhook.client_config({"allowed": False, "status": {"message": "protected"}})
    webhooks = [
        _webhook("deny", denial, timeout_seconds=30),
        _webhook("hang", webhook.hanging_client_config(), timeout_seconds=1),
    ]
    return {"metadata": {"name": "obstacles"}, "webhooks": webhooks}


def install(server: Server, webhooks: Json) -> None:
    must_send(server, Request("POST", WEBHOOK_CONFIGURATIONS, webhooks))
    must_send(server, Object("Node", SHARED_NODE).create())
    for namespace in (SHARED_NAMESPACE, OTHER_NAMESPACE):
        must_send(server, Object("Namespace", namespace).create())
    for name in CUSTOM_KINDS:
        _define(server, name)


def wait_for_controllers(server: Server) -> None:
    """The quota controller is among the last to start, because it needs an informer for every resource."""
    quota = Object("ResourceQuota", "probe", "default")
    must_send(server, quota.create(spec={"hard": {f"count/widgets.{CUSTOM_GROUP}": "1"}}))
    server.wait_until(
        "the controllers run", lambda server: dig(server.get(quota.path).json, ["status", "used"]), START_SECONDS
    )


def _define(server: Server, name: str) -> None:
    kind = KINDS[name]
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": CUSTOM_GROUP,
        "scope": "Namespaced" if kind.namespaced else "Cluster",
        "names": {"kind": name, "plural": kind.plural},
        "versions": [
            {"name": version, "served": version != "v1alpha1", "storage": version == "v1", "schema": schema}
            for version in ("v1", "v1beta1", "v1alpha1")
        ],
    }
    must_send(server, Request("POST", CRDS, {"metadata": {"name": f"{kind.plural}.{CUSTOM_GROUP}"}, "spec": spec}))
    # A list from the cache succeeds once the kind can be watched.
    server.wait_until(f"{name} is served", lambda server: server.get(f"{kind.path()}?resourceVersion=0").ok)


def _webhook(behavior: str, client_config: Json, timeout_seconds: int) -> Json:
    """Obstructs every deletion and update of a labeled object, except the update that removes its labels."""
    return {
        "name": f"{behavior}.{CUSTOM_GROUP}",
        "clientConfig": client_config,
        "rules": [{"operations": ["UPDATE", "DELETE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}],
        "objectSelector": {"matchLabels": {WEBHOOK_LABEL: behavior}},
        "matchConditions": [{"name": "keeps-labels", "expression": "object == null || has(object.metadata.labels)"}],
        "timeoutSeconds": timeout_seconds,
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
