"""Plays one history on both sides, and waits after each step until they have settled."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from ...support.testbed import Request, SetupError
from ..documents import compact
from . import intended
from .clock import TICK_SECONDS_MIN, Clock
from .cluster import Cluster
from .history import HOLD, NOW, UID, History, Step
from .state import Difference, State, differences, mask

# Equal states count as settled after this many ticks without a change.
QUIET_TICKS = 2
# Unequal ones get at least this long, because a controller may be backing off.
PATIENCE_SECONDS = 10
# A timer may run twice more, or be followed by one pass of the Pod collector.
TIMER_PATIENCE_SECONDS_MAX = 20
STEP_TICKS_MAX = 1000


@dataclass(frozen=True)
class Sides:
    reference: Cluster
    candidate: Cluster
    clock: Clock


@dataclass(frozen=True)
class Outcome:
    reference: State
    candidate: State

    @property
    def differences(self) -> list[Difference]:
        return differences(self.reference, self.candidate)

    def unlisted(self, variant: str) -> list[Difference]:
        return [each for each in self.differences if not intended.reason(variant, each)]


class Client:
    """Sends the requests of one history to one side."""

    def __init__(self, cluster: Cluster, history: History) -> None:
        self.cluster = cluster
        self.history = history
        self.uids: dict[str, str] = {}
        self.rejections: State = {}

    def state(self) -> State:
        return self.cluster.state(self.history.prefix) | self.rejections

    def send(self, step: Step) -> None:
        with self.cluster.connection() as server:
            for request in step.requests:
                response = server.send(self._expand(request))
                if response.status == 201:
                    metadata = response.json["metadata"]
                    self.uids[metadata["name"]] = metadata["uid"]
                elif response.status in (403, 409):
                    self.rejections[mask(f"{request.method} {request.path}")] = {"code": str(response.status)}
                # A history does not know which of its objects have been collected.
                elif not response.ok and response.status != 404:
                    raise SetupError(f"{server.url} responds {response.status} {response.body!r} to {request}")

    def clean_up(self) -> None:
        """Ends the retries for stuck objects, which would use up the rate limits that all histories share."""
        state = self.state()
        with self.cluster.connection() as server:
            for each in self.history.objects:
                fields = state.get(mask(f"{each.kind} {each.name}"), {})
                if "ownerReferences" in fields:
                    server.send(each.patch(metadata={"ownerReferences": None, "labels": None}))
                if HOLD in fields.get("finalizers", ""):
                    server.send(each.release())

    def _expand(self, request: Request) -> Request:
        if request.body is None:
            return request
        body = UID.sub(lambda match: self.uids.get(match[1], match[1]), compact(request.body))
        body = body.replace(NOW, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
        return replace(request, body=body.encode())


class Player:
    def __init__(self, sides: Sides, history: History) -> None:
        self.clock = sides.clock
        self.variant = history.variant
        self.reference = Client(sides.reference, history)
        self.candidate = Client(sides.candidate, history)

    def play(self, step: Step) -> Outcome:
        self.reference.send(step)
        self.candidate.send(step)

        timer_end = time.monotonic() + step.timer_seconds
        self.clock.wait_for_tick()
        while time.monotonic() < timer_end:
            self.clock.wait_for_tick()
        return self._settle(PATIENCE_SECONDS + min(2 * step.timer_seconds, TIMER_PATIENCE_SECONDS_MAX))

    def _settle(self, patience_seconds: float) -> Outcome:
        previous = None
        quiet_ticks = 0
        for _ in range(STEP_TICKS_MAX):
            outcome = Outcome(self.reference.state(), self.candidate.state())
            quiet_ticks = quiet_ticks + 1 if outcome == previous else 0
            if quiet_ticks >= QUIET_TICKS and not outcome.unlisted(self.variant):
                return outcome
            if quiet_ticks * TICK_SECONDS_MIN >= patience_seconds:
                return outcome
            previous = outcome
            self.clock.wait_for_tick()
        raise SetupError(f"the states keep changing: {previous}")


@contextmanager
def playing(sides: Sides, history: History) -> Iterator[Player]:
    player = Player(sides, history)
    yield player
    player.reference.clean_up()
    player.candidate.clean_up()
