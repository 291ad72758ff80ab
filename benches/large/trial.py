"""Measures one step after the other on the same cluster."""

import logging
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from http import HTTPStatus

from servers import duration
from testbed import Request, SetupError, retries

from large.probe import Experience, Probe
from large.snapshots import Contents
from large.subject import StepFailed, Subject

PAUSE_SECONDS_MAX = 1
# The servers count as idle below this share of a core, which leaves room for the client.
IDLE_CORES = 0.3
IDLE_SECONDS = 2
SETTLE_SECONDS_MAX = 60

log = logging.getLogger(__name__)


class Skipped(Exception):
    """Its message is the step's cell."""


@dataclass
class Cell:
    text: str
    meets_requirements: bool = True

    def __str__(self) -> str:
        return self.text if self.meets_requirements else f"**{self.text}**"

    @staticmethod
    def of(seconds: float, cpu_seconds: float, client: Experience) -> "Cell":
        times = "; ".join(map(duration, (seconds, cpu_seconds, client.longest_pause)))
        is_unnoticed = client.longest_pause <= PAUSE_SECONDS_MAX and not client.errors
        return Cell(f"{times}; {len(client.errors):,}", is_unnoticed)


@dataclass
class Step:
    title: str
    run: Callable[["Trial"], None]


class Trial:
    def __init__(self, subject: Subject, contents: Contents, probe: Probe) -> None:
        self.subject = subject
        self.contents = contents
        self.probe = probe
        self.client = subject.server.new_client(retries.until_available)
        # One column of the table, by the titles of its rows.
        self.steps: dict[str, Cell] = {}
        self.figures: dict[str, str] = {}
        # Is closed when the servers have settled after the current step.
        self.afterwards = ExitStack()
        # The client's pauses and errors count from here.
        self.served_since = 0.0
        # Of all front-ends so far. A restart begins a new process, with a peak of its own.
        self.peak_mb = 0.0

    def measure(self, step: Step) -> None:
        """A step that fails gets that as its result, and leaves the cluster running if it can."""
        try:
            cell = self.run(step)
            self.note_peak()
        except Skipped as reason:
            cell = Cell(str(reason))
        except (StepFailed, SetupError, OSError) as error:
            log.error("%s", error)
            cell = Cell("failed", meets_requirements=False)
            self.subject.start_stopped_servers()

        self.steps[step.title] = cell
        log.info("%s, %s: %s", self.subject.title, step.title, cell)

    def run(self, step: Step) -> Cell:
        with self.afterwards:
            cpu_before = self.subject.cpu_seconds()
            began = self.served_since = time.monotonic()
            step.run(self)
            seconds = time.monotonic() - began

            self.settle()
            experience = self.probe.experience(self.served_since)
            for message, times in Counter(experience.errors).most_common(3):
                log.warning("%d times: %s", times, message)
            return Cell.of(seconds, self.subject.cpu_seconds() - cpu_before, experience)

    def settle(self) -> None:
        """Waits for the work that a step leaves behind, such as that of controllers and compactions."""
        for _ in range(SETTLE_SECONDS_MAX // IDLE_SECONDS):
            before = self.subject.cpu_seconds()
            time.sleep(IDLE_SECONDS)
            if self.subject.cpu_seconds() - before < IDLE_CORES * IDLE_SECONDS:
                return
        log.warning("the servers are still busy after %d s", SETTLE_SECONDS_MAX)

    def note_peak(self) -> None:
        """A front-end keeps growing for minutes after its start, while it encodes its objects in the background."""
        self.peak_mb = max(self.peak_mb, *self.subject.usage(self.subject.front_end).peak_mb())
        self.figures["front-end's peak (RSS) in all steps"] = f"{self.peak_mb:,.0f} MB"

    def status(self, path: str) -> int:
        return self.client.attempt(Request("GET", path)).status

    def wait_until_ready(self) -> None:
        """Ends an outage that the step has caused on purpose."""
        self.subject.wait_until("the front-end is ready", lambda: self.status("/readyz") == HTTPStatus.OK)
        self.served_since = time.monotonic()

    def count_pods(self) -> int:
        page = self.client.get("/api/v1/pods?limit=1")
        return len(page["items"]) + int(page["metadata"].get("remainingItemCount", 0))
