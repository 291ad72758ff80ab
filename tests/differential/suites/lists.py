"""Lists after a sequence of writes: selectors, pages, past resource versions, and options that are not valid."""

import base64
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from random import Random

from ...support.testbed import Request
from ..documents import Json, compact, dig
from ..pair import Exchange, Pair
from ..server import Response, Server
from ..suite import Suite
from ._history import NAMESPACE, History, shard_selector
from ._samples import define_gizmos
from ._scenario import some_fields

LABEL_TOKENS = ["tier", "rank", "web", "1", "-", "a/b", "é", " in ", " notin ", "==", "!=", "(web)", *"=!,()<> "]
FIELD_TOKENS = ["metadata.name", "metadata.name=", "metadata.namespace!=", "spec.x", "==", "\\,", *"ab=!,\\ "]
SHARD_TOKENS = [
    "",
    " ",
    "&&",
    "name",
    "1",
    "0x",
    "0xf",
    "0xF",
    "0x" + "8" * 16,
    "0x" + "1" * 17,
    "0x" + "1" * 18,
    *",'().",
]
TOKEN_FIELDS = {"v": ["meta.k8s.io/v1"] * 5 + ["v2"], "rv": [-1, -1, -1, 0], "start": ["b", "/a0", "/", "a/", "../a"]}


class Lists(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        pair.create_namespace(NAMESPACE)
        define_gizmos(pair)

    def case(self, rng: Random) -> Iterator[Exchange]:
        with closing(History(self.pair, rng)) as history:
            if not (yield from history.write(10)):
                return
            for _ in range(24):
                options = valid_options(rng, history.past_version()) | odd_options(rng)
                if history.is_sharded and rng.random() < 0.03:
                    options["shardSelector"] = edited(rng, shard_selector(rng))
                yield from self.pages(history, history.read(options, "PartialObjectMetadataList"))

    def pages(self, history: History, first: Request) -> Iterator[Exchange]:
        path, _, query = first.path.partition("?")
        kept = "&".join(part for part in query.split("&") if not part.startswith(("resourceVersion", "continue")))
        pending = dict.fromkeys(self.pair.servers, first)

        def ask(server: Server) -> Response:
            response = server.send(history.resolve(server, pending.pop(server)))
            if token := dig(response.json, ["metadata", "continue"]):
                pending[server] = replace(first, path=f"{path}?{kept}&continue={token}")
            return history.normalize(server, response)

        while len(pending) == len(self.pair.servers):
            yield self.pair.exchange(pending[self.pair.reference], ask, resend=False)


def valid_options(rng: Random, past: str) -> dict[str, Json]:
    options = some_fields(rng, {"limit": [1, 2, 3, 100], "resourceVersion": ["0", past, past]}, 0.6)
    if options.get("resourceVersion") == past:
        options |= some_fields(rng, {"resourceVersionMatch": ["Exact", "NotOlderThan"]}, 0.7)
    return options


def edited(rng: Random, selector: str) -> str:
    """Replaces one token. The result selects by namespace, so that both servers have the same objects in it."""
    tokens = re.findall(r"\w+|\|\||.", selector.replace("uid", "namespace"))
    tokens[rng.randrange(len(tokens))] = rng.choice(SHARD_TOKENS)
    return "".join(tokens)


def odd_options(rng: Random) -> dict[str, Json]:
    token = base64.urlsafe_b64encode(compact(some_fields(rng, TOKEN_FIELDS, 0.9)).encode()).decode().rstrip("=")
    choices = {
        "labelSelector": ["".join(rng.choices(LABEL_TOKENS, k=rng.randint(1, 5)))],
        "fieldSelector": ["".join(rng.choices(FIELD_TOKENS, k=rng.randint(1, 4)))],
        "continue": [token, token, token, token[: rng.randrange(len(token))], token + "="],
        "limit": ["", "0", "-1", "+2", "1.5", "9" * 20],
        "resourceVersion": ["", "00", "-1", "x"],
        "resourceVersionMatch": ["Exact", "NotOlderThan", "exact"],
        "timeoutSeconds": ["", "0", "30", "1s"],
        "sendInitialEvents": ["true", "false"],
        "includeObject": ["Metadata", "All"],
    }
    return some_fields(rng, choices, rng.choice([0, 0.2]))


SUITE = Lists
