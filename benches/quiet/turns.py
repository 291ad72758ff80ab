"""Sends lone requests to the servers and the floor in turns, because a shared machine changes its speed."""

import math
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from servers import Figures, OwnServer, Server
from usage import Interval, Meter, Usage, means

from quiet import floor
from quiet.floor import Floor

TURNS = 3
WARM_UP_REQUESTS = 200
# kube-apiserver is still busy for a moment after it is ready.
WARM_UP_PAUSE_SECONDS = 3
# A follower applies a write up to 200 ms after its response.
TRAILING_SECONDS = 0.25


@dataclass(frozen=True)
class Row:
    kind: str
    # The --row of `kuorum-load traffic`.
    request: str
    floor_message: bytes
    rate: int

    def __str__(self) -> str:
        return f"{self.kind}, {self.rate} /s"


# At a round rate, every request would meet the timers of the client and the servers in the same phase.
RATES = 97, 19
ROWS = [
    *(Row("write", "renew-lease", floor.WRITE, rate) for rate in RATES),
    *(Row("read", "get-lease", floor.READ, rate) for rate in RATES),
]


@dataclass
class Turn:
    requests: int
    interval: Interval
    latency: Figures

    def __sub__(self, short: "Turn") -> "Turn":
        """Subtracts a short run, because each run also connects, and creates its Lease."""
        return Turn(self.requests - short.requests, self.interval - short.interval, self.latency)


@dataclass
class Cost:
    """That of one request."""

    processes: list[Usage]
    p50: float
    p99: float

    @staticmethod
    def of(turns: list[Turn], idle: list[Usage], order: Callable[[list[Usage]], list[Usage]] = list) -> "Cost":
        return Cost(
            means(order(turn.interval.per_request(turn.requests, idle)) for turn in turns),
            p50=statistics.median(turn.latency.p50 for turn in turns),
            p99=statistics.median(turn.latency.p99 for turn in turns),
        )


@dataclass
class Result:
    name: str
    # For one second. Here and in the costs, the processes are the front-end, the leader and the followers.
    idle: list[Usage]
    costs: dict[Row, Cost]


@dataclass
class Results:
    servers: list[Result]
    # The leader's and the follower's usage for one request.
    floor: dict[Row, list[Usage]]


def busier_follower_first(processes: list[Usage]) -> list[Usage]:
    """The followers may swap their roles between turns, which an average by process would hide."""
    front_end, leader, *followers = processes
    return [front_end, leader, *sorted(followers, key=lambda usage: usage.cpu_seconds, reverse=True)]


def send(client: Server, request: str, count: int, rate: int) -> Figures:
    return client.load(f"traffic --row {request} -n {count} --rate {rate} -c 1 --connections 1")


def run_turn(client: Server, pids: list[int], request: str, count: int, rate: int) -> Turn:
    def run(requests: int) -> Turn:
        meter = Meter(pids)
        latency = send(client, request, requests, rate)
        time.sleep(TRAILING_SECONDS)
        return Turn(requests, meter.read(), latency)

    short = run(1)
    return run(1 + count) - short


def check_leader(name: str, server: OwnServer, leader: int) -> None:
    if server.leader() != leader:
        sys.exit(f"lone: the store of {name} has changed its leader; is the machine idle?")


class Metered(Protocol):
    pids: list[int]
    idle: list[Interval]


class Subject:
    """A server, and what has been measured of it so far."""

    def __init__(self, name: str, server: OwnServer) -> None:
        self.name = name
        self.server = server
        self.idle: list[Interval] = []
        self.turns: dict[Row, list[Turn]] = defaultdict(list)

        for request in "renew-lease", "get-lease":
            send(server, request, WARM_UP_REQUESTS, rate=0)

        front_end, *members = server.pids
        self.leader = server.leader()
        self.pids = [front_end, self.leader, *(pid for pid in members if pid != self.leader)]

    def take_turn(self, row: Row, count: int) -> None:
        self.turns[row].append(run_turn(self.server, self.pids, row.request, count, row.rate))

    def result(self) -> Result:
        check_leader(self.name, self.server, self.leader)
        idle = means(interval.per_second() for interval in self.idle)
        costs = {row: Cost.of(turns, idle, busier_follower_first) for row, turns in self.turns.items()}
        return Result(self.name, busier_follower_first(idle), costs)


def measure_idle(subjects: Sequence[Metered], seconds: float) -> None:
    meters = [Meter(subject.pids) for subject in subjects]
    time.sleep(seconds)
    for subject, meter in zip(subjects, meters, strict=True):
        subject.idle.append(meter.read())


def measure_floor(bare: Floor, row: Row, count: int) -> list[Usage]:
    meter = Meter(bare.pids)
    bare.send(row.floor_message, count, row.rate)
    return [usage / count for usage in meter.read().usages]


def measure(subjects: list[Subject], bare: Floor, seconds: float) -> Results:
    """Each server, and the floor, gets the requests of each row for `seconds` in all."""
    turn_seconds = seconds / TURNS
    floor_turns = defaultdict(list)
    time.sleep(WARM_UP_PAUSE_SECONDS)

    for _ in range(TURNS):
        # Longer than a turn, because its error enters every row.
        measure_idle(subjects, 2 * turn_seconds)
        for row in ROWS:
            count = math.ceil(row.rate * turn_seconds)
            for subject in subjects:
                subject.take_turn(row, count)
            floor_turns[row].append(measure_floor(bare, row, count))

    floor_costs = {row: means(turns) for row, turns in floor_turns.items()}
    return Results([subject.result() for subject in subjects], floor_costs)
