"""A sequence of writes to one collection, which gives the resource versions of two servers a common meaning."""

import base64
import json
import re
from bisect import bisect_right
from collections.abc import Generator
from dataclasses import replace
from random import Random
from urllib.parse import urlencode

from ...support.testbed import JSON, TABLE, Request
from ..documents import Json, dig
from ..pair import Exchange, Pair
from ..server import Response, Server
from ._samples import GROUP, NAMESPACED
from ._scenario import several

NAMESPACE = "history"
NAMES = ["a", "a-b", "a0", "b", "c", "d"]
# The marker is an object that every selector here matches, so its creation tells a watcher that no more is to come.
MARKER, MARKER_LABELS = "b", {"tier": "web", "rank": "2"}
LABEL_SELECTORS = [
    "tier",
    "!other",
    "tier=web",
    "tier == web",
    "tier!=db",
    "tier!=",
    "tier in (web,)",
    "rank notin (1, x)",
    "rank>1",
    "rank<10",
]
FIELD_SELECTORS = [f"metadata.name={MARKER}", "metadata.name!=a", f"metadata.namespace=={NAMESPACE}", ""]
# The FNV-1a of NAMESPACE. The servers give an object different UIDs, so only all of those can be selected.
NAMESPACE_HASH = 0x33428945BBD5F2FF
HASHES = 1 << 64


def shard_selector(rng: Random) -> str:
    """Returns ranges that have the marker."""
    middle = rng.randrange(1, HASHES)
    field, ranges = rng.choice(
        [
            ("uid", [(middle, HASHES), (0, middle)]),
            ("namespace", [(NAMESPACE_HASH, NAMESPACE_HASH + 1), (middle - 1, middle)]),
        ]
    )
    terms = [f"shardRange(object.metadata.{field},'0x{start:016x}','0x{end:016x}')" for start, end in ranges]
    return "||".join(terms)


class History:
    def __init__(self, pair: Pair, rng: Random) -> None:
        self.pair, self.rng, self.sample = pair, rng, rng.choice(NAMESPACED)
        self.collection = self.sample.collection(NAMESPACE)
        if self.sample.kind == "Event":
            # Under load, the reference's repair loop reports the Services of earlier cases.
            pair.prepare(Request("DELETE", self.collection))
        # Only a server with the gate ShardedListAndWatch reads the selector.
        self.is_sharded = not pair.reference.get(f"{self.collection}?shardSelector=x").ok
        self.versions: dict[Server, list[int]] = {server: [] for server in pair.servers}

    def write(self, count: int) -> Generator[Exchange, None, bool]:
        """Makes random writes, and then creates the marker. Returns whether the servers hold the same objects."""
        for name in self.rng.choices(NAMES, k=count):
            exists = self.pair.reference.get(f"{self.collection}/{name}").ok
            change = self.sample.change if self.rng.random() < 0.75 else self.sample.delete
            exchange = self._send((change if exists else self.sample.create)(self.rng, NAMESPACE, name))
            yield exchange
            if exchange.diverged:
                return False
        self.pair.remove(f"{self.collection}/{MARKER}")
        yield (marker := self._send(Request("POST", self.collection, self.sample.body(MARKER, MARKER_LABELS))))
        self.pair.wait_until(
            "the cache has the marker",
            lambda server: server.get(f"{self.collection}?resourceVersion={self.versions[server][-1]}").ok,
        )
        return not marker.diverged

    def close(self) -> None:
        for name in NAMES:
            self.pair.remove(f"{self.collection}/{name}")

    def past_version(self) -> str:
        """Returns a placeholder for the resourceVersion of a write, which `resolve` replaces."""
        return f"write-{self.rng.randint(1, len(self.versions[self.pair.reference]))}"

    def read(self, options: Json, metadata_kind: str) -> Request:
        """Returns a list or watch with random selectors, in a random view."""
        rng = self.rng
        query = {
            "labelSelector": ",".join(several(rng, LABEL_SELECTORS, 0, 2)),
            "fieldSelector": ",".join(several(rng, [*FIELD_SELECTORS, *self.sample.field_selectors], 0, 2)),
            "includeObject": rng.choice(["", "None", "Object"]),
        }
        if self.is_sharded and rng.random() < 0.2:
            query["shardSelector"] = shard_selector(rng)
        query = {key: value for key, value in query.items() if value and rng.random() < 0.7}
        accept = rng.choice([JSON, JSON, TABLE, f"{JSON};as={metadata_kind};v=v1;g=meta.k8s.io"])
        # Other namespaces can have built-in objects that differ between the servers. And kube-apiserver misreads its
        # own continue token if only a selector names the namespace.
        everywhere = GROUP in self.collection and NAMESPACE not in query.get("fieldSelector", "") and rng.random() < 0.5
        path = self.sample.collection("" if everywhere else NAMESPACE)
        return Request("GET", f"{path}?{urlencode(query | options)}", accept=accept)

    def resolve(self, server: Server, request: Request) -> Request:
        path = re.sub(r"write-(\d+)", lambda match: str(self.versions[server][int(match[1]) - 1]), request.path)
        return replace(request, path=path)

    def normalize(self, server: Server, response: Response) -> Response:
        """Decodes a continue token, and replaces each resourceVersion with the last write that it includes."""

        def position(match: re.Match[bytes]) -> bytes:
            return b'%s"write-%d"' % (match[1], bisect_right(self.versions[server], int(match[2])))

        raw = response.body
        if token := dig(response.json, ["metadata", "continue"]):
            # In 1.34, the key has a leading slash if the page came from the cache.
            decoded = base64.urlsafe_b64decode(token + "==").replace(b'"start":"/', b'"start":"')
            raw = raw.replace(json.dumps(token).encode(), decoded)
        return replace(response, body=re.sub(rb'("resourceVersion":|"rv":)"?(\d+)"?', position, raw))

    def _send(self, request: Request) -> Exchange:
        def ask(server: Server) -> Response:
            response = server.send(request)
            version = int(dig(response.json, ["metadata", "resourceVersion"]) or 0)
            if version and "items" not in response.json:
                response.changed = version > max(self.versions[server], default=0)
            if response.changed:
                self.versions[server].append(version)
            return response

        return self.pair.exchange(request, ask)
