"""The kinds that a server's discovery lists, each with a valid object from the tests."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from servers import OwnServer
from testbed import SetupError

REPOSITORY = Path(__file__).resolve().parents[2]
DIFFERENTIAL_DATA = REPOSITORY / "tests/differential/data"
# The checklist for a new kind adds an object to this file.
API_SAMPLES = REPOSITORY / "apiserver/tests/api/samples.yaml"


@dataclass(frozen=True)
class Kind:
    # The plural, with the group if another kind has the same plural.
    resource: str
    api_version: str
    name: str
    namespaced: bool
    verbs: list[str]
    # The verbs of each subresource.
    subresources: dict[str, list[str]]

    @property
    def group(self) -> str:
        return self.api_version.rpartition("/")[0]

    @property
    def plural(self) -> str:
        return self.resource.partition(".")[0]

    @property
    def is_stored(self) -> bool:
        return "watch" in self.verbs

    def collection(self, namespace: str | None) -> str:
        scope = f"/namespaces/{namespace}" if namespace and self.namespaced else ""
        return f"{root_of(self.api_version)}{scope}/{self.plural}"

    def sample(self) -> Any:
        if found := samples().get((self.api_version, self.name)):
            return found
        raise SetupError(f"{API_SAMPLES} has no {self.name} of {self.api_version}")


def root_of(api_version: str) -> str:
    return f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"


def read_lines(file: str) -> list[Any]:
    """Returns the objects of a file of the differential tests, the longest first."""
    lines = (DIFFERENTIAL_DATA / file).read_text().splitlines()
    return [json.loads(line) for line in sorted(lines, key=len, reverse=True)]


@cache
def samples() -> dict[tuple[str, str], Any]:
    """Prefers the smallest object of each version and kind, whose own cost hides the least."""
    objects = [step["body"] for step in yaml.safe_load(API_SAMPLES.read_text())] + read_lines("objects.jsonl")
    return {(each["apiVersion"], each["kind"]): each for each in objects}


def api_versions(server: OwnServer) -> Iterator[str]:
    """Yields each group's preferred version before its others."""
    yield "v1"
    for group in server.client.get("/apis")["groups"]:
        yield from (version["groupVersion"] for version in group["versions"])


def discover(server: OwnServer) -> dict[str, Kind]:
    """Returns each resource in its preferred version."""
    kinds: dict[str, Kind] = {}
    for api_version in api_versions(server):
        group = api_version.rpartition("/")[0]
        entries = server.client.get(root_of(api_version))["resources"]
        for entry in entries:
            plural = entry["name"]
            if "/" in plural or any((kind.group, kind.plural) == (group, plural) for kind in kinds.values()):
                continue

            children = [child for child in entries if child["name"].startswith(f"{plural}/")]
            subresources = {child["name"].partition("/")[2]: child["verbs"] for child in children}
            resource = f"{plural}.{group}" if plural in kinds else plural
            kinds[resource] = Kind(
                resource, api_version, entry["kind"], entry["namespaced"], entry["verbs"], subresources
            )
    return kinds
