"""The CPU time of a cluster's processes, up to the end of the work that a request has caused."""

import os
import resource
import time
from contextlib import suppress
from functools import lru_cache
from io import FileIO

from aging.sampler import cpu_seconds
from testbed import until

POLL_SECONDS = 0.0003
SETTLE_SECONDS_MAX = 300
THREADS_MAX = 256


@lru_cache(maxsize=THREADS_MAX)
def stat_file(pid: int, thread: str) -> FileIO:
    """Stays open, because opening it for each look would take more time than the cells."""
    return FileIO(f"/proc/{pid}/task/{thread}/stat")


def is_working(pid: int) -> bool:
    """A thread counts if it runs, waits for a core, or waits for the disk. Other load can thus not feign an end."""
    for thread in os.listdir(f"/proc/{pid}/task"):
        with suppress(FileNotFoundError, ProcessLookupError):
            stat = os.pread(stat_file(pid, thread).fileno(), 100, 0)
            if stat.rpartition(b") ")[2][:1] in b"RD":
                return True
    return False


def used_seconds(pids: list[int]) -> float:
    return sum(map(cpu_seconds, pids))


def settle(pids: list[int]) -> float:
    """Waits until no thread has worked between two looks, and returns the CPU time of the processes."""

    def time_at_rest() -> float | None:
        before = used_seconds(pids)
        is_resting = not any(map(is_working, pids)) and used_seconds(pids) == before
        return before if is_resting else None

    return until("the servers rest", time_at_rest, SETTLE_SECONDS_MAX, interval=POLL_SECONDS, interval_max=0.01)


def commands_seconds() -> float:
    """Returns the CPU time of the commands that this process has run."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Stopwatch:
    """Measures from its creation."""

    def __init__(self, pids: list[int]) -> None:
        self.pids = pids
        self.cpu_before = settle(pids) + commands_seconds()
        self.began = time.monotonic()

    def read(self, idle_per_second: float) -> float:
        used = settle(self.pids) + commands_seconds() - self.cpu_before
        return used - idle_per_second * (time.monotonic() - self.began)
