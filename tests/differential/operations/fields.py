"""Whether kuorum knows each field of upstream's newest configuration types, which the reference may be too old for.

Each document also gets a field that does not exist. It must be the only one that kuorum reports as unknown.
"""

import json
import re
from contextlib import suppress
from pathlib import Path

from ...support.testbed import SetupError
from ..documents import Json, compact
from .control_plane import ControlPlane, Observations

DOCUMENTS = Path(__file__).with_name("fields.jsonl")
# It sorts last, so that it hides no other field from a decoder that stops at the first.
UNKNOWN = "zzUnknown"
# These files are validated before their unknown fields are reported, so some fields need values.
REQUIRED_VALUES = {
    "--egress-selector-config-file": {"name": "cluster", "proxyProtocol": "Direct"},
    "EventRateLimit": {"type": "Server"},
}


def compare(_reference: ControlPlane, candidate: ControlPlane) -> tuple[Observations, Observations]:
    candidate.flags.remove("--authorization-mode=Node,RBAC")  # It excludes --authorization-config.
    seen: Observations = {}
    for entry in map(json.loads, DOCUMENTS.read_text().splitlines()):
        document = entry["document"] | {UNKNOWN: "a"}
        # The values are not valid, so most starts fail after the decoding.
        with suppress(SetupError), candidate.serving(*_flags(candidate, entry["reader"], document)):
            pass

        unknown = re.findall(r'unknown field [\\"]*([\w.\[\]]+)', candidate.log.read_text())
        subject = f"unknown fields for {entry['reader']} in {document['apiVersion']}"
        seen[subject] = sorted(set(unknown)) or candidate.log.read_text()[-300:]
    return {subject: [UNKNOWN] for subject in seen}, seen


def _flags(plane: ControlPlane, reader: str, document: Json) -> list[str]:
    text = compact(document)
    for name, value in REQUIRED_VALUES.get(reader, {}).items():
        text = text.replace(f'"{name}":null', f'"{name}":"{value}"')

    file = plane.write("configuration.json", text)
    if reader.startswith("--"):
        return [f"{reader}={file}", f"--audit-log-path={plane.directory / 'audit.log'}"]

    plugins = [{"name": reader, "path": str(file)}]
    admission = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins}
    file = plane.write("admission.json", compact(admission))
    return [f"--admission-control-config-file={file}", f"--enable-admission-plugins={reader}"]
