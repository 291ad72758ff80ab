"""The state of a namespace as a user would compare it: without what is new in any object that is created again."""

import json
import re

from api import VERSIONS
from machines import container_of

CLUSTER_SCOPED = [
    "customresourcedefinitions",
    "namespaces",
    "nodes",
    "persistentvolumes",
    "priorityclasses",
    "storageclasses",
]
# How a claim was bound, and when its class was asked for a volume, do not matter once it is bound.
IGNORED_ANNOTATIONS = {"pv.kubernetes.io/bound-by-controller"}
# The parts of `status` that users rely on.
STATUS = {"persistentvolumeclaims": "phase", "persistentvolumes": "phase", "pods": "phase", "resourcequotas": "used"}
UID = re.compile(r'(?<=")[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}(?=")')


def objects_of(api, namespace):
    """Returns the objects of a namespace and the volumes of its claims, by `RESOURCE/NAME`."""
    lists = {resource: api.list(resource, namespace) for resource in VERSIONS if resource not in CLUSTER_SCOPED}
    volumes = api.list("persistentvolumes")
    lists["persistentvolumes"] = [v for v in volumes if v["spec"].get("claimRef", {}).get("namespace") == namespace]
    return {f"{resource}/{found['metadata']['name']}": found for resource, items in lists.items() for found in items}


def summarize(objects):
    """Returns what is compared. The pods of a controller have random names, so they are listed under their app."""
    names = {found["metadata"]["uid"]: key for key, found in objects.items()}
    state = {}
    for key, found in objects.items():
        resource = key.split("/")[0]
        if resource == "pods" and "ownerReferences" in found["metadata"]:
            container = container_of(found)
            owner = names.get(found["metadata"]["ownerReferences"][0]["uid"], "no owner")
            pods = state.setdefault(f"pods of {container.app}", [])
            pods.append([container.slot, container.image, found["status"]["phase"], owner])
            pods.sort()
        else:
            # A UID that belongs to no object stays, and so differs from the name that it had stood for.
            text = UID.sub(lambda uid: names.get(uid[0], uid[0]), json.dumps(comparable(resource, found)))
            state[key] = json.loads(text)
    return state


def comparable(resource, found):
    found = json.loads(json.dumps(found))
    metadata, status = found.pop("metadata"), found.pop("status", {})
    found |= {key: metadata.get(key) for key in ["labels", "ownerReferences", "finalizers", "deletionTimestamp"]}
    found["annotations"] = {k: v for k, v in metadata.get("annotations", {}).items() if k not in IGNORED_ANNOTATIONS}
    found["status"] = status.get(STATUS.get(resource))
    if resource == "persistentvolumes":
        found["spec"]["claimRef"] = {key: found["spec"]["claimRef"].get(key) for key in ["name", "uid"]}
    if resource == "pods" and metadata["name"] != "pinned":
        found["spec"].pop("nodeName", None)
    return found


def differences(before, after):
    """Returns a description of each key that differs."""
    changed = [key for key in before.keys() | after.keys() if before.get(key) != after.get(key)]
    return {key: "; ".join(describe(before.get(key), after.get(key), "")) for key in sorted(changed)}


def describe(before, after, field):
    if isinstance(before, dict) and isinstance(after, dict):
        for key in sorted(before.keys() | after.keys()):
            yield from describe(before.get(key), after.get(key), f"{field}.{key}")
    elif before != after:
        yield f"{field or 'it'} was {json.dumps(before):.300}, and is {json.dumps(after):.300}"
