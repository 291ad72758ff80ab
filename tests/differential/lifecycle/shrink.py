"""Makes an example smaller, by removing steps, edits and fields while its last step differs in the same way."""

import re
from collections import deque
from dataclasses import asdict

from ..compare import group
from ..documents import Json, Path, dig, members
from ..pair import Exchange, Pair
from ..patches import edited
from .catalog import Catalog
from .steps import SentStep, Step, Subject

# Without these a step would be malformed, or no longer a dry run.
KEPT = re.compile(r"\d+/(\w+|query/.*|body/(apiVersion|kind|metadata|metadata/name)|edits/\d+/(\w+|(path|from)/\d+))")


def shrink(pair: Pair, catalog: Catalog, example: list[Exchange], attempts: int) -> list[Exchange]:
    example = [each for each in example[:-1] if each.reference.ok and _sent(each).step.persists] + example[-1:]
    sample, name = _sent(example[-1]).sample, group(example[-1].differences)
    steps = [asdict(_sent(exchange).step) for exchange in example]
    pair = Pair(*pair.servers, resends=0)
    parents: deque[Path] = deque([[]])
    while parents and attempts:
        parent = parents.popleft()
        for path in _removable(steps, parent)[:attempts]:
            attempts -= 1
            fewer = edited(steps, [{"op": "remove", "path": path}])
            trial = Subject(pair, catalog, sample).run(Step(**step) for step in fewer)
            if len(trial) == len(fewer) and group(trial[-1].differences) == name:
                steps, example = fewer, trial
        parents.extend([*parent, key] for key, _ in members(dig(steps, parent)))
    return example


def _removable(steps: list[Json], parent: Path) -> list[Path]:
    """The last part comes first, so that a removal does not move those that remain to be tried."""
    paths = ([*parent, key] for key, _ in reversed(members(dig(steps, parent))))
    return [path for path in paths if path != [len(steps) - 1] and not KEPT.fullmatch("/".join(map(str, path)))]


def _sent(exchange: Exchange) -> SentStep:
    assert isinstance(exchange.request, SentStep)
    return exchange.request
