"""Objects that all refer to the same few others.

Each kind has one object named `shared`. Wherever an object can name another, such as its owner, node, Secret or class,
it names that one. A background of many objects is thus also one of many references to the same object.
"""

import hashlib
from ipaddress import IPv6Address
from typing import Any

from matrix.kinds import Kind

SHARED = "shared"
# A custom resource with one object, for operations that rewrite a whole resource.
SINGLES = {"group": "single.example.com", "resource": "singles"}
DRIVER = "shared.example.com"
LONG_AGO = "2020-01-02T03:04:05Z"
CONTAINER = {"name": "main", "image": "example.com/image:1", "resources": {"requests": {"cpu": "1m"}}}


def merged(base: Any, changes: Any) -> Any:
    """Applies a JSON merge patch, and leaves its arguments unchanged."""
    if not isinstance(changes, dict):
        return changes

    result = dict(base) if isinstance(base, dict) else {}
    for key, value in changes.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value)
    return result


def name_for(kind: Kind, word: str) -> str:
    """Makes a word into a name that is valid for the kind."""
    match kind.resource:
        case "apiservices":
            return f"v1.{word}.local.example.com"
        case "customresourcedefinitions":
            return f"gizmos.{word}.example.com"
        case "ipaddresses":
            return str(IPv6Address(b"\xfd" + hashlib.sha256(word.encode()).digest()[:15]))
        case "storageversions":
            return f"example.com.{word}"
    return word


def admission_rule(group: str, resource: str) -> Any:
    return {"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": ["CREATE"]}


def user(name: str) -> Any:
    return {"kind": "User", "name": name}


def reference_to(owner: Any) -> Any:
    identity = {key: owner["metadata"][key] for key in ("name", "uid")}
    return {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **identity}


def pod_spec() -> Any:
    return {
        "nodeName": SHARED,
        "serviceAccountName": SHARED,
        "priorityClassName": SHARED,
        "runtimeClassName": SHARED,
        "schedulingGroup": {"podGroupName": SHARED},
        "resourceClaims": [{"name": "device", "resourceClaimName": SHARED}],
        "containers": [CONTAINER],
        "volumes": [
            {"name": "secret", "secret": {"secretName": SHARED}},
            {"name": "settings", "configMap": {"name": SHARED}},
            {"name": "data", "persistentVolumeClaim": {"claimName": SHARED}},
        ],
    }


def volume_spec(word: str) -> Any:
    secret = {"namespace": SHARED, "name": "volume-key"}
    return {
        "hostPath": None,
        "csi": {"driver": DRIVER, "volumeHandle": word, "nodePublishSecretRef": secret},
        "claimRef": {"namespace": SHARED, "name": word},
        "storageClassName": SHARED,
        "volumeAttributesClassName": SHARED,
    }


def references(kind: Kind, word: str, namespace: str) -> Any:
    """Returns the changes to a sample by which it refers to the shared objects, and agrees with its own name."""
    account = {"kind": "ServiceAccount", "namespace": SHARED, "name": SHARED}
    pod = {"kind": "Pod", "namespace": namespace, "name": SHARED}
    unused_resource = admission_rule(f"{word}.unused.example.com", "nothings")

    match kind.resource:
        case "apiservices":
            return {"spec": {"group": f"{word}.local.example.com", "service": None}}
        case "clusterrolebindings":
            return {"roleRef": {"name": SHARED}, "subjects": [user(word), account]}
        case "clusterroles" | "roles":
            return {"rules": [{"apiGroups": [""], "resources": ["podtemplates"], "verbs": ["get"]}]}
        case "customresourcedefinitions":
            return {"spec": {"group": f"{word}.example.com"}}
        case "endpointslices":
            return {"metadata": {"labels": {"kubernetes.io/service-name": SHARED}}}
        case "events":
            return {"involvedObject": pod}
        case "events.events.k8s.io":
            return {"regarding": pod}
        case "flowschemas":
            paths = [{"verbs": ["get"], "nonResourceURLs": ["/unused"]}]
            rule = {"subjects": [{"kind": "User", "user": {"name": word}}], "nonResourceRules": paths}
            return {"spec": {"priorityLevelConfiguration": {"name": SHARED}, "rules": [rule]}}
        case "ingresses":
            return {"spec": {"ingressClassName": SHARED, "defaultBackend": {"service": {"name": SHARED}}}}
        case "limitranges":
            return {"spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}, "max": {"cpu": "2"}}]}}
        case "mutatingadmissionpolicies" | "validatingadmissionpolicies":
            return {"spec": {"matchConstraints": {"resourceRules": [unused_resource]}}}
        case "mutatingadmissionpolicybindings" | "validatingadmissionpolicybindings":
            return {"spec": {"policyName": word}}
        case "mutatingwebhookconfigurations" | "validatingwebhookconfigurations":
            return {"webhooks": [webhook({"service": {"namespace": SHARED, "name": SHARED}}, unused_resource)]}
        case "nodes":
            return {"status": {"allocatable": {"cpu": "8", "memory": "8Gi"}}}
        case "persistentvolumeclaims":
            return {"spec": {"volumeName": word, "storageClassName": SHARED, "volumeAttributesClassName": SHARED}}
        case "persistentvolumes":
            return {"spec": volume_spec(word)}
        case "poddisruptionbudgets":
            return {"spec": {"selector": {"matchLabels": {"app": word}}}}
        case "pods":
            return {"spec": pod_spec()}
        case "prioritylevelconfigurations":
            return {"spec": {"limited": {"nominalConcurrencyShares": 0}}}
        case "resourceslices":
            return {"spec": {"nodeName": SHARED}}
        case "rolebindings":
            return {"roleRef": {"kind": "Role", "name": SHARED}, "subjects": [user(word), account]}
        case "services":
            return {"spec": {"type": "NodePort"}}
        case "storageclasses":
            return {"allowVolumeExpansion": True}
        case "storageversionmigrations":
            return {"spec": {"resource": SINGLES}}
        case "volumeattachments":
            return {"spec": {"nodeName": SHARED, "source": {"persistentVolumeName": SHARED}}}
    return {}


def webhook(client_config: Any, rule: Any) -> Any:
    protocol = {"admissionReviewVersions": ["v1"], "sideEffects": "None"}
    return {"name": "check.example.com", "clientConfig": client_config, "rules": [rule], **protocol}


def manifest(kind: Kind, word: str, namespace: str, owner: Any) -> Any:
    """Returns an object whose name and label `name` come from `word`. `owner` is an owner reference, or None."""
    metadata = {"name": name_for(kind, word), "labels": {"name": word}, "ownerReferences": [owner] if owner else []}
    return merged(kind.sample() | {"metadata": metadata}, references(kind, word, namespace))
