"""Prints fields.jsonl: for each version of each configuration file, a document with every field of upstream's Go type.

Usage: python3 -m tests.differential.operations.go_types KUBERNETES_SOURCE_DIRECTORY
"""

import re
import sys
from pathlib import Path

from ..documents import Json, compact

STAGING = "staging/src/k8s.io"
APISERVER = f"{STAGING}/apiserver/pkg/apis/apiserver"
ADMISSION = f"{STAGING}/apiserver/pkg/admission/plugin"
CONFIG_GROUP = "apiserver.config.k8s.io"
# The flag or admission plugin, the group, the kind, and a pattern for the packages of its versions.
FILES = [
    ("--admission-control-config-file", CONFIG_GROUP, "AdmissionConfiguration", f"{APISERVER}/v1"),
    ("--audit-policy-file", "audit.k8s.io", "Policy", f"{STAGING}/apiserver/pkg/apis/audit/v1*"),
    ("--authentication-config", CONFIG_GROUP, "AuthenticationConfiguration", f"{APISERVER}/v1*"),
    ("--authorization-config", CONFIG_GROUP, "AuthorizationConfiguration", f"{APISERVER}/v1*"),
    ("--egress-selector-config-file", "apiserver.k8s.io", "EgressSelectorConfiguration", f"{APISERVER}/v1*"),
    ("--encryption-provider-config", CONFIG_GROUP, "EncryptionConfiguration", f"{APISERVER}/v1*"),
    ("--tracing-config-file", CONFIG_GROUP, "TracingConfiguration", f"{STAGING}/component-base/tracing/api/v1"),
    ("EventRateLimit", "eventratelimit.admission.k8s.io", "Configuration", "plugin/**/apis/eventratelimit/v1*"),
    ("MutatingAdmissionPolicy", CONFIG_GROUP, "MutatingAdmissionPolicyConfiguration", f"{ADMISSION}/policy/**/v1"),
    (
        "PodSecurity",
        "pod-security.admission.config.k8s.io",
        "PodSecurityConfiguration",
        f"{STAGING}/pod-security-admission/admission/api/v1*",
    ),
    (
        "PodTolerationRestriction",
        "podtolerationrestriction.admission.k8s.io",
        "Configuration",
        "plugin/**/apis/podtolerationrestriction/v1*",
    ),
    ("ResourceQuota", CONFIG_GROUP, "ResourceQuotaConfiguration", f"{ADMISSION}/resourcequota/**/v1"),
    ("ValidatingAdmissionPolicy", CONFIG_GROUP, "ValidatingAdmissionPolicyConfiguration", f"{ADMISSION}/policy/**/v1"),
    ("ValidatingAdmissionWebhook", CONFIG_GROUP, "WebhookAdmissionConfiguration", f"{ADMISSION}/webhook/**/v1"),
]
# Kinds whose Go type has another name.
TYPE_NAMES = {"ResourceQuotaConfiguration": "Configuration", "WebhookAdmissionConfiguration": "WebhookAdmission"}


def read_structs(package: Path) -> dict[str, str]:
    source = "".join(file.read_text() for file in sorted(package.glob("types*.go")))
    return dict(re.findall(r"(?ms)^type (\w+) struct \{$(.*?)^\}", source))


def example(go_type: str, structs: dict[str, str]) -> Json:
    """Scalars, and the types of other packages, are null."""
    body = structs.get(go_type.lstrip("[]*"))
    if body is None:
        return None
    fields = re.findall(r'(?m)^\t(?:\w+ +)?(\S+) +`json:"(\w+)', body)
    document = {name: example(field_type, structs) for field_type, name in fields}
    return [document] if go_type.startswith("[]") else document


def main(source: Path) -> None:
    for reader, group, kind, pattern in FILES:
        packages = sorted(source.glob(pattern))
        versions = {package.name: example(TYPE_NAMES.get(kind, kind), read_structs(package)) for package in packages}
        if not any(versions.values()):
            sys.exit(f"{kind} is not in {pattern}")

        for version, fields in versions.items():
            if fields:
                document = {"apiVersion": f"{group}/{version}", "kind": kind, **fields}
                print(compact({"reader": reader, "document": document}))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
