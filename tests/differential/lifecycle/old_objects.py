"""Writes objects directly into etcd, as an earlier release or one with other feature gates might have left them.

An object stays only if the reference accepts an update of its labels, which means that some rule tolerates it.
"""

import base64
import uuid
from collections.abc import Iterator
from random import Random

from ...support.testbed import MERGE_PATCH, Client, Request
from ..documents import Json, compact, dig
from ..mutate import Mutator
from ..openapi import Resource
from ..pair import Pair
from ..patches import edited
from ..server import Server
from .catalog import FIXTURES, Catalog, namespace

NAME_PREFIX = "old-"
MUTANTS_PER_SAMPLE = 3
OPERATIONS = {"add": 2, "odd": 4, "boundary": 2, "remove": 1, "duplicate": 1}
# kube-apiserver's directories in etcd, where they are not the resource's name.
DIRECTORIES = {"nodes": "minions", "services": "services/specs", "endpoints": "services/endpoints"}
DIRECTORIES |= {"ingresses": "ingress", "replicationcontrollers": "controllers"}
CUSTOM_GROUP = "diff.example.com"


def store_old_objects(reference: Server, etcd_url: str, seed: int) -> None:
    catalog = Catalog(Pair(reference, reference))
    with Client(etcd_url) as etcd:
        for number, old in enumerate(_candidates(reference, catalog, Random(seed))):
            resource = catalog.resource(old)
            old = _merged(old, _identity(old, resource, number))
            key = _key(resource, old["metadata"]["name"])
            _call(etcd, "put", key=key, value=compact(old))
            relabel = {"metadata": {"labels": {"changed": "true"}}}
            if not reference.send(Request("PATCH", catalog.path(old) + "?dryRun=All", relabel, MERGE_PATCH)).ok:
                _call(etcd, "deleterange", key=key)


def _candidates(reference: Server, catalog: Catalog, rng: Random) -> Iterator[Json]:
    """Yields the objects of old.jsonl, the samples with all their gated fields, and invalid mutants of the samples."""

    def create(body: Json, sample: Json) -> Json:
        return reference.send(Request("POST", catalog.collection(sample) + "?dryRun=All", body)).json or {}

    yield from catalog.load("old.jsonl")
    samples = [each for each in catalog.load("rules.jsonl") if each["kind"] not in FIXTURES]
    mutator = Mutator(catalog.schemas, samples, OPERATIONS)
    mutator.rng = rng
    for sample in (sample for sample in samples if catalog.resource(sample).stored):
        created = create(sample, sample)
        if created.get("kind") != sample["kind"]:
            yield sample
            continue
        del created["metadata"]
        yield _merged(created, sample)
        for _ in range(MUTANTS_PER_SAMPLE):
            edit = mutator.edit(sample, catalog.resource(sample).schema, [])
            keeps_identity = edit["path"][0] not in ("apiVersion", "kind", "metadata")
            if keeps_identity and create(edited(sample, [edit]), sample).get("reason") == "Invalid":
                yield edited(_merged(created, sample), [edit])


def _identity(old: Json, resource: Resource, number: int) -> Json:
    """Returns the fields that a server would have given the object."""
    metadata = {
        "name": f"{NAME_PREFIX}{number:04}",
        "namespace": namespace(resource),
        "uid": str(uuid.UUID(int=number)),
        "creationTimestamp": "2020-01-02T03:04:05Z",
    }
    if str(dig(old, ["spec", "clusterIP"])).startswith("10."):
        address = f"10.0.{100 + number // 256}.{number % 256}"
        return {"metadata": metadata, "spec": {"clusterIP": address, "clusterIPs": [address]}}
    return {"metadata": metadata}


def _merged(base: Json, overrides: Json) -> Json:
    if isinstance(base, dict) and isinstance(overrides, dict):
        return base | {key: _merged(base.get(key), value) for key, value in overrides.items()}
    return overrides


def _key(resource: Resource, name: str) -> str:
    plural = resource.collection.rpartition("/")[2]
    group = CUSTOM_GROUP if resource.api_version.startswith(CUSTOM_GROUP) else ""
    return "/".join(filter(None, ["/registry", group, DIRECTORIES.get(plural, plural), namespace(resource), name]))


def _call(etcd: Client, method: str, **fields: str) -> None:
    body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
    etcd.call("POST", f"/v3/kv/{method}", body)
