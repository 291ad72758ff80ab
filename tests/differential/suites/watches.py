"""The events that watchers receive from a sequence of writes, by their selectors and their starting points."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPResponse
from random import Random

from ...support.testbed import Request
from ..documents import Json, dig
from ..masks import AGE
from ..pair import Exchange, Pair
from ..server import Response, Server
from ..suite import Suite
from ._history import NAMESPACE, History
from ._samples import EVENT, define_gizmos
from ._scenario import some_fields

EVENT_SECONDS = 10
ODD_OPTIONS = {"resourceVersionMatch": ["Exact", ""], "continue": ["x"], "limit": ["1"], "timeoutSeconds": ["", "0"]}


class Watches(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        pair.create_namespace(NAMESPACE)
        define_gizmos(pair)
        # With an etcd before 3.4.31 or 3.5.13, a watch of the latest state fails unless its resource was written last.
        with pair.reference.client.stream(
            Request("GET", "/apis/scheduling.k8s.io/v1/priorityclasses?watch=true"), EVENT_SECONDS
        ) as stream:
            self.latest = "" if json.loads(stream.readline())["type"] == "ADDED" else "0"

    def case(self, rng: Random) -> Iterator[Exchange]:
        with closing(History(self.pair, rng)) as history, ExitStack() as connections:
            if not (yield from history.write(6)):
                return
            watches = []
            for _ in range(10):
                request = history.read(options(rng, history, self.latest), "PartialObjectMetadata")
                streams = {
                    server: connections.enter_context(
                        server.client.stream(history.resolve(server, request), EVENT_SECONDS)
                    )
                    for server in self.pair.servers
                }
                watches.append((request, streams))
            if not (yield from history.write(8)):
                return
            for request, streams in watches:
                yield self.pair.exchange(request, partial(observe, history, streams), resend=False)


def options(rng: Random, history: History, latest: str) -> Json:
    chosen = {"watch": "true", "resourceVersion": history.past_version()}
    # kube-apiserver does not cache Events, and reads their initial state at some time after it has responded.
    if history.sample is not EVENT:
        chosen |= some_fields(rng, {"resourceVersion": [latest, "0"], "allowWatchBookmarks": ["true"]}, 0.5)
        if rng.random() < 0.4:
            chosen |= {"sendInitialEvents": rng.choice(["true", "false"]), "resourceVersionMatch": "NotOlderThan"}
    # With an old etcd, kube-apiserver also rejects a streaming list: initial events together with bookmarks.
    if latest and chosen.get("sendInitialEvents", "true" if chosen["resourceVersion"] == "0" else "") == "true":
        chosen.pop("allowWatchBookmarks", None)
    return chosen | some_fields(rng, ODD_OPTIONS, 0.05)


def observe(history: History, streams: dict[Server, HTTPResponse], server: Server) -> Response:
    stream = streams[server]
    if stream.status != 200:
        return Response(stream.status, stream.read())
    events = events_until(stream, history.versions[server][-1])
    return history.normalize(server, Response.of(dict(enumerate(events))))


def events_until(stream: HTTPResponse, last_version: int) -> Iterator[Json]:
    """Omits periodic bookmarks, which depend on the clock."""
    for line in map(bytes.decode, stream):
        event = json.loads(AGE.sub("AGE", line))
        # Which events have the columns depends on whether another watcher of kube-apiserver has encoded them first.
        event["object"].pop("columnDefinitions", None)
        if event["type"] != "BOOKMARK" or "k8s.io/initial-events-end" in line:
            yield event
            if dig(event, ["object", "metadata", "resourceVersion"]) == str(last_version):
                return


SUITE = Watches
