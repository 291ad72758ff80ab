"""The audit log and the encryption of Secrets."""

import base64
import json
import os
from pathlib import Path

from servers import SERVICE_RANGE

NODES = {"userGroups": ["system:nodes"], "verbs": ["update", "patch"]}
# Modelled on the policies of managed clusters: writes with both bodies, reads with their request, and no credentials.
AUDIT_RULES = [
    {"level": "None", "nonResourceURLs": ["/healthz*", "/livez*", "/readyz*", "/version"]},
    {"level": "None", "users": ["system:apiserver"], "verbs": ["get", "list", "watch"]},
    {"level": "None", "resources": [{"resources": ["events"]}]},
    {"level": "Request", **NODES, "resources": [{"resources": ["nodes/status", "pods/status"]}]},
    {"level": "Metadata", "resources": [{"resources": ["secrets", "configmaps", "serviceaccounts/token"]}]},
    {"level": "Metadata", "resources": [{"group": "authentication.k8s.io", "resources": ["tokenreviews"]}]},
    {"level": "Request", "verbs": ["get", "list", "watch"]},
    {"level": "RequestResponse"},
]


def encryption_flag(directory: Path) -> str:
    key = {"name": "first", "secret": base64.b64encode(os.urandom(32)).decode()}
    secrets = {"resources": ["secrets"], "providers": [{"aescbc": {"keys": [key]}}, {"identity": {}}]}
    encryption = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": [secrets]}
    (directory / "encryption.json").write_text(json.dumps(encryption))
    return f"--encryption-provider-config={directory}/encryption.json"


def production_flags(directory: Path) -> list[str]:
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"]}
    (directory / "audit-policy.json").write_text(json.dumps(policy | {"rules": AUDIT_RULES}))
    return [
        SERVICE_RANGE,
        f"--audit-policy-file={directory}/audit-policy.json",
        f"--audit-log-path={directory}/audit.log",
        "--audit-log-maxsize=100",
        "--audit-log-maxbackup=1",
        encryption_flag(directory),
    ]
