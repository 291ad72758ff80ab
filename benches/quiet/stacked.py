"""Measures the lone write in kubeadm's stacked shape, where each of three front-ends names only its own member."""

import math
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from servers import Command, OwnServer, Server
from testbed import terminate
from usage import Interval, means

from quiet.turns import (
    RATES,
    TURNS,
    WARM_UP_PAUSE_SECONDS,
    WARM_UP_REQUESTS,
    Cost,
    Turn,
    check_leader,
    measure_idle,
    run_turn,
    send,
)

MACHINES = 3
RATE = RATES[0]
REQUEST = "renew-lease"
ENTRANCES = "the leader", "a follower"


@dataclass
class StackedResult:
    name: str
    # By entrance. The processes are the front-ends, and then the members.
    costs: dict[str, Cost]


class StackedSubject:
    """A server with a front-end on each member, and what has been measured of it so far."""

    def __init__(self, name: str, server: OwnServer) -> None:
        self.name = name
        self.server = server
        self.idle: list[Interval] = []
        self.turns: dict[str, list[Turn]] = defaultdict(list)

        clients = [Server(self.confine_to_own_member(index), []) for index in range(MACHINES)]
        for client in clients:
            send(client, REQUEST, WARM_UP_REQUESTS, rate=0)

        self.pids = server.pids
        self.leader = server.leader()
        beside_leader = clients.pop(server.pids[MACHINES:].index(self.leader))
        self.clients = dict(zip(ENTRANCES, (beside_leader, clients[0]), strict=True))

    def confine_to_own_member(self, index: int) -> Path:
        """Restarts a front-end with the URL of one member, and returns its kubeconfig."""
        server = self.server
        members = [server.stack.url(member) for member in server.stack.members]
        command = Command.of(server.pids[index])
        command.words = [word.replace(",".join(members), members[index]) for word in command.words]

        terminate(server.pids[index])
        url = server.stack.url(server.stack.front_ends[index])
        server.start_successor(index, command, {}).wait_for_url(f"{url}/readyz")
        return server.directory / f"kubeconfig-{index + 1}"

    def take_turn(self, entrance: str, count: int) -> None:
        self.turns[entrance].append(run_turn(self.clients[entrance], self.pids, REQUEST, count, RATE))

    def result(self) -> StackedResult:
        check_leader(self.name, self.server, self.leader)
        idle = means(interval.per_second() for interval in self.idle)
        return StackedResult(self.name, {entrance: Cost.of(turns, idle) for entrance, turns in self.turns.items()})


def measure_stacked(subjects: list[StackedSubject], seconds: float) -> list[StackedResult]:
    """Each server gets writes through each entrance for `seconds` in all."""
    turn_seconds = seconds / TURNS
    time.sleep(WARM_UP_PAUSE_SECONDS)

    for _ in range(TURNS):
        measure_idle(subjects, 2 * turn_seconds)
        for entrance in ENTRANCES:
            for subject in subjects:
                subject.take_turn(entrance, math.ceil(RATE * turn_seconds))

    return [subject.result() for subject in subjects]
