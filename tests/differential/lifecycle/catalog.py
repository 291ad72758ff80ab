"""The kinds that the reference serves, where their objects go, and the fixtures that cases rely on."""

from ...support.testbed import Request
from ..documents import Json, load
from ..openapi import Resource, Schemas
from ..pair import Pair
from ..server import Server

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
# Objects of these kinds affect other requests, or make a server connect to the address in them. So each kind has one
# harmless fixture, and every generated write is a dry run.
FIXTURES = {fixture["kind"]: fixture for fixture in load("fixtures.jsonl")}


class Catalog:
    def __init__(self, pair: Pair) -> None:
        for crd in load("crds.jsonl"):
            _install(pair, crd)
        self.schemas = Schemas.read(pair.reference)
        for resource in self.schemas.resources.values():
            if namespace(resource):
                pair.create_namespace(namespace(resource))
        for fixture in FIXTURES.values():
            pair.prepare(Request("POST", self.collection(fixture), fixture))
        _install(pair, FIXTURES["CustomResourceDefinition"])

    def load(self, name: str) -> list[Json]:
        """Returns the objects in a data file whose kinds the reference serves."""
        return [each for each in load(name) if (each["apiVersion"], each["kind"]) in self.schemas.resources]

    def versions(self, sample: Json) -> list[str]:
        return [version for version, kind in self.schemas.resources if kind == sample["kind"]]

    def resource(self, sample: Json, version: str = "") -> Resource:
        return self.schemas.resources[version or sample["apiVersion"], sample["kind"]]

    def collection(self, sample: Json, version: str = "") -> str:
        resource = self.resource(sample, version)
        return resource.collection.format(namespace=namespace(resource))

    def path(self, sample: Json, version: str = "", subresource: str = "") -> str:
        return f"{self.collection(sample, version)}/{sample['metadata'].get('name')}/{subresource}".rstrip("/")


def namespace(resource: Resource) -> str:
    """Each namespaced kind has a namespace of its own, so that quotas and limit ranges affect nothing else."""
    return "diff-" + resource.kind.lower() if "{namespace}" in resource.collection else ""


def _install(pair: Pair, crd: Json) -> None:
    pair.prepare(Request("POST", CRDS, crd))
    spec = crd["spec"]
    plural = spec["names"]["plural"]
    documents = [f"/openapi/v3/apis/{spec['group']}/{each['name']}" for each in spec["versions"] if each["served"]]

    def is_published(server: Server) -> bool:
        return all(f"/{plural}".encode() in server.get(document).body for document in documents)

    pair.wait_until(f"the schema of {plural} is published", is_published, timeout_seconds=90)
