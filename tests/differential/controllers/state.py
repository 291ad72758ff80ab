"""Reduces objects to the fields that controllers write, and finds where two states differ."""

import base64
import json
import re
from dataclasses import dataclass

from ..documents import Json, dig
from .history import PREFIX

EXISTENCE = "existence"
LIVE = "live"
TERMINATING = "terminating"
ABSENT = "absent"
KINDS_WITH_STATUS = {"Namespace", "ResourceQuota", "ServiceCIDR", "ValidatingAdmissionPolicy"}
# A token or a certificate is longer, and a value that a history writes is shorter.
GENERATED_LENGTH = 100
MASKS = {
    PREFIX: "case",
    re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"): "UID",
    re.compile(r"\d{4}-\d\d-\d\dT[\d:]{8}Z"): "TIME",
    # Go's HTTP client has several messages for a timeout.
    re.compile(r'(?<=failed to call webhook: )(\\.|[^"\\])*'): "ERROR",
}

Fields = dict[str, str]
State = dict[str, Fields]  # By the kind and name of the object.


@dataclass(frozen=True)
class Difference:
    subject: str
    field: str
    reference: str
    candidate: str

    def value_in(self, state: State) -> str:
        return state.get(self.subject, {}).get(self.field, ABSENT)

    def __str__(self) -> str:
        return f"{self.subject}: {self.field}\n  reference: {self.reference}\n  candidate: {self.candidate}"


def differences(reference: State, candidate: State) -> list[Difference]:
    found = []
    for subject in sorted({*reference, *candidate}):
        want = reference.get(subject, {})
        got = candidate.get(subject, {})
        unequal = sorted(field for field in {*want, *got} if want.get(field) != got.get(field))
        # Different finalizers and the like follow from a different existence.
        for field in [EXISTENCE] if EXISTENCE in unequal else unequal:
            found.append(Difference(subject, field, want.get(field, ABSENT), got.get(field, ABSENT)))
    return found


def mask(text: str) -> str:
    for pattern, replacement in MASKS.items():
        text = pattern.sub(replacement, text)
    return text


def summarize(item: Json) -> State:
    """Returns the part of a state that stands for one object."""
    if item["kind"] == "Event" and item.get("reason"):
        return _recorded_event(item)

    metadata = item["metadata"]
    values = {
        "finalizers": sorted(metadata.get("finalizers", [])),
        "ownerReferences": [_owner(reference) for reference in metadata.get("ownerReferences", [])],
        "annotations": metadata.get("annotations"),
        "spec.finalizers": dig(item, ["spec", "finalizers"]),
        "rules": item.get("rules"),
        "secrets": item.get("secrets"),
        "data": _data(item),
        **_status(item),
    }
    fields = {name: mask(json.dumps(value, sort_keys=True)) for name, value in values.items() if value}
    fields[EXISTENCE] = TERMINATING if "deletionTimestamp" in metadata else LIVE
    return {mask(f"{item['kind']} {metadata['name']}"): fields}


def _recorded_event(event: Json) -> State:
    """Its name and count depend on time and on retries."""
    involved = event["involvedObject"]
    # kube-apiserver's repair of addresses reports on Services whenever its informers lag.
    if involved["kind"] == "Service" and event["reason"].startswith("ClusterIP"):
        return {}
    subject = mask(f"Event {event['reason']} of {involved['kind']} {involved['name']}")
    return {subject: {"message": mask(f"{event['type']}: {event['message']}")}}


def _owner(reference: Json) -> str:
    suffix = " (blocks)" if reference.get("blockOwnerDeletion") else ""
    return f"{reference['apiVersion']} {reference['kind']} {reference['name']}{suffix}"


def _data(item: Json) -> dict[str, str]:
    data = item.get("data", {})
    if item["kind"] == "Secret":
        data = {key: base64.b64decode(value or "").decode() for key, value in data.items()}
    return {key: "GENERATED" if len(value) > GENERATED_LENGTH else value for key, value in data.items()}


def _status(item: Json) -> dict[str, Json]:
    # The Pod collector's periodic pass changes a status at any time, so only histories that wait for it set this label.
    if item["kind"] not in KINDS_WITH_STATUS and not dig(item, ["metadata", "labels", "compare-status"]):
        return {}
    status = dict(item.get("status", {}))
    conditions = {f"condition {each['type']}": each for each in status.pop("conditions", [])}
    return conditions | {f"status.{name}": value for name, value in status.items()}
