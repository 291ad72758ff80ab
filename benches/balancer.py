"""Observes the haproxy before a benchmark's front-ends. The shipped configuration has no stats socket to ask."""

import re
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

# The simulated clients all use the backend for HTTP/2. haproxy also logs some changes without this prefix.
STATE_CHANGE = re.compile(r"^\[WARNING\].* Server http2/apiserver-(\d+) is (UP|DOWN), reason: ([^,]+)", re.MULTILINE)
TCP_ESTABLISHED = "01"


@dataclass
class StateChange:
    # From 0, as in `Server.pids`.
    front_end: int
    state: str
    reason: str

    def __str__(self) -> str:
        return f"front-end {self.front_end + 1} {self.state} ({self.reason})"


@dataclass
class Balancer:
    log: Path
    # Of the front-ends.
    ports: list[int]

    def changes(self) -> list[StateChange]:
        matches = STATE_CHANGE.findall(self.log.read_text())
        return [StateChange(int(number) - 1, state, reason) for number, state, reason in matches]

    def times_up(self, front_end: int) -> int:
        """Returns how often haproxy has begun to use that front-end again."""
        return sum(change.front_end == front_end and change.state == "UP" for change in self.changes())

    def connections(self) -> list[int]:
        """Returns the number of each front-end."""
        by_port: Counter[int] = Counter()
        for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
            _slot, local, _remote, state, *_ = line.split()
            if state == TCP_ESTABLISHED:
                by_port[int(local.partition(":")[2], 16)] += 1
        return [by_port[port] for port in self.ports]
