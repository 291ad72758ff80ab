"""What processes use during an interval, precisely enough to subtract their idle use."""

import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from aging.sampler import cpu_seconds


@dataclass(frozen=True)
class Usage:
    cpu_seconds: float = 0
    # Voluntary context switches: each is a thread that has gone to sleep, and must be woken.
    switches: float = 0

    def __add__(self, other: "Usage") -> "Usage":
        return Usage(self.cpu_seconds + other.cpu_seconds, self.switches + other.switches)

    def __sub__(self, other: "Usage") -> "Usage":
        return self + other * -1

    def __mul__(self, factor: float) -> "Usage":
        return Usage(self.cpu_seconds * factor, self.switches * factor)

    def __truediv__(self, divisor: float) -> "Usage":
        return self * (1 / divisor)


@dataclass
class Interval:
    seconds: float
    # One for each process.
    usages: list[Usage]

    def __sub__(self, other: "Interval") -> "Interval":
        usages = [ours - theirs for ours, theirs in zip(self.usages, other.usages, strict=True)]
        return Interval(self.seconds - other.seconds, usages)

    def per_second(self) -> list[Usage]:
        return [usage / self.seconds for usage in self.usages]

    def per_request(self, requests: int, idle_per_second: Sequence[Usage]) -> list[Usage]:
        """Leaves out what each process would have used anyway."""
        pairs = zip(self.usages, idle_per_second, strict=True)
        return [(usage - idle * self.seconds) / requests for usage, idle in pairs]


def means(turns: Iterable[Sequence[Usage]]) -> list[Usage]:
    """Averages each process over the turns. A median would drop rare costs, such as a garbage collection."""
    return [sum(process, Usage()) / len(process) for process in zip(*turns, strict=True)]


def switches_by_thread(pid: int) -> dict[str, int]:
    switches = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            status = (thread / "status").read_text()
            switches[thread.name] = int(re.findall(r"\nvoluntary_ctxt_switches:\s+(\d+)", status)[0])
    return switches


class ProcessMeter:
    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.switches = switches_by_thread(pid)
        self.cpu_seconds = cpu_seconds(pid)

    def read(self) -> Usage:
        """Subtracts thread by thread, because one that exits takes its count of switches with it."""
        used = cpu_seconds(self.pid) - self.cpu_seconds
        threads = switches_by_thread(self.pid)
        return Usage(used, sum(count - self.switches.get(thread, 0) for thread, count in threads.items()))


class Meter:
    """Measures from its creation."""

    def __init__(self, pids: Iterable[int]) -> None:
        self.processes = [ProcessMeter(pid) for pid in pids]
        self.began = time.monotonic()

    def read(self) -> Interval:
        return Interval(time.monotonic() - self.began, [process.read() for process in self.processes])
