"""Runs one scenario on one stack. The process must be the first of new PID, mount and network namespaces."""

import fcntl
import os
import shutil
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from servers import PLAIN_FLAGS, run
from testbed import START_SECONDS, TOKEN, Client, Request, retries
from testbed.stack import BALANCER

from zones import workload
from zones.dependencies import Mocks
from zones.metrics import REQUEST_SECONDS, Metrics, Observations, have_recovered, summarize
from zones.network import Network
from zones.scenario import FRONT_ENDS, MEMBERS, Dependencies, Fault, Freeze, LargeObject, Scenario, SlowDisk
from zones.stack import Stack
from zones.workload import sleep_until

WARM_UP_SECONDS = 3
# A returning member can disturb the others, so the measurement outlasts the faults even if all clients are served.
RECOVERY_SECONDS_MIN, RECOVERY_SECONDS_MAX = 3, 20
# Gives a measurement precedence over the stacks that are starting.
NICENESS = -15
DIALS_MAX = 100


def spawn(function: Callable[..., object], *arguments: object) -> None:
    """A thread that breaks would falsify the figures, so it ends the trial."""

    def guarded() -> None:
        try:
            function(*arguments)
        except BaseException:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=guarded, daemon=True).start()


def hold(injected: AbstractContextManager[None], fault: Fault, began: float) -> None:
    sleep_until(began + fault.at)
    with injected:
        sleep_until(began + fault.end)


class Trial:
    def __init__(self, stack: Stack) -> None:
        self.stack, self.scenario, self.links = stack, stack.scenario, stack.network.state
        self.groups = [Observations() for _ in FRONT_ENDS]
        self.large_writers: list[Client] = []

    def start_servers(self, lock: Path) -> None:
        # kuorum's front-ends measure their distance to the members. kube-apiserver does not, and would need a minute
        # for the sequential requests of its start.
        self.links.is_delayed = not self.stack.is_peer
        self.stack.start_members()
        self.stack.place_leader()
        with lock.open("w") as file:
            if self.stack.is_peer:
                fcntl.flock(file, fcntl.LOCK_EX)
            self.stack.start_front_ends(PLAIN_FLAGS)
        os.setpriority(os.PRIO_PGRP, 0, NICENESS)
        self.stack.place_leader()

    def connect(self, front_end: str) -> Client:
        """The first connection leads to this front-end. The balancer chooses for all later ones."""
        url = self.stack.url(BALANCER)
        # The balancer prefers the front-end with fewer connections, so the wrong ones stay open meanwhile.
        with ExitStack() as wrong:
            for _ in range(DIALS_MAX):
                client = Client(url, front_end, retries=retries.like_client_go, timeout=workload.TIMEOUT_SECONDS)
                if client.send(Request("GET", "/version")).ok:
                    client.token = TOKEN
                    return client
                wrong.enter_context(client)
        sys.exit(f"the balancer sends no connection to {front_end}")

    def start_clients(self) -> None:
        workload.create_objects(self.connect(FRONT_ENDS[0]), FRONT_ENDS)
        if self.stack.mocks:
            self.start_dependents(self.stack.mocks)
        large_objects = [fault for fault in self.scenario.faults if isinstance(fault, LargeObject)]
        self.large_writers = [self.connect(FRONT_ENDS[0]) for _ in large_objects]
        clients = [[self.connect(name) for _ in range(4)] for name in FRONT_ENDS]
        timer = self.connect(FRONT_ENDS[0]) if self.scenario.write_bound_ms() else None
        for name, seen, (writer, reader, informer, candidate) in zip(FRONT_ENDS, self.groups, clients):
            spawn(workload.Informer(informer, seen).run)
            spawn(workload.Candidate(candidate, name, seen).run)
            # Clients that are in step would always wait for each other.
            for role, client in (workload.write, writer), (workload.read, reader):
                spawn(role, client, name, seen)
                time.sleep(REQUEST_SECONDS / 4)
        if timer:
            time.sleep(REQUEST_SECONDS * 7 / 8)
            spawn(workload.time_overhead, timer, self.groups[0])

    def start_dependents(self, mocks: Mocks) -> None:
        """Returns when each front-end has used each dependency."""
        client = self.connect(FRONT_ENDS[0])
        for path, body in mocks.objects:
            client.call("POST", path, body)
        dependents = [(self.connect(name), each, threading.Event()) for name in FRONT_ENDS for each in mocks.requests]
        for dependent in dependents:
            spawn(workload.depend, *dependent)
        for _, request, served in dependents:
            if not served.wait(START_SECONDS):
                sys.exit(f"{request['path']} was not served before the first fault")

    def warm_up(self) -> None:
        self.links.is_delayed = True
        time.sleep(WARM_UP_SECONDS)
        if self.stack.leader() != MEMBERS[self.scenario.leader - 1]:
            sys.exit("the leader has changed before the first fault")
        is_disturbed = any(seen.failures or seen.relists or seen.lost_leaderships for seen in self.groups)
        if is_disturbed or not have_recovered(self.groups, time.monotonic() - WARM_UP_SECONDS):
            sys.exit(f"the clients were not served before the first fault: {self.errors()}")

    def schedule(self, fault: Fault, began: float) -> None:
        """The router injects the other kinds."""
        if isinstance(fault, Freeze):
            spawn(hold, self.stack.frozen(fault), fault, began)
        elif isinstance(fault, SlowDisk):
            spawn(hold, self.stack.slowed(fault), fault, began)
        elif isinstance(fault, Dependencies) and self.stack.mocks:
            spawn(hold, self.stack.mocks.failing(fault), fault, began)
        elif isinstance(fault, LargeObject):
            spawn(self.create_large_object, self.large_writers.pop(), fault, began)

    def create_large_object(self, client: Client, fault: LargeObject, began: float) -> None:
        sleep_until(began + fault.at)
        workload.create_large_object(client, fault.kilobytes, fault.seconds, self.groups[0])

    def measure(self) -> Metrics:
        began = self.links.faults_begin = time.monotonic()
        self.links.is_lossy_and_limited, bytes_before = True, self.links.bytes_between_zones
        for fault in self.scenario.faults:
            self.schedule(fault, began)
        sleep_until(healed := began + self.scenario.end)
        if self.scenario.faults:
            time.sleep(RECOVERY_SECONDS_MIN)
            while not self.has_recovered(healed) and time.monotonic() < healed + RECOVERY_SECONDS_MAX:
                time.sleep(REQUEST_SECONDS)
        if not self.stack.network.router.is_alive():
            sys.exit("the router has ended")
        sent = self.links.bytes_between_zones - bytes_before
        return summarize(self.groups, (began, time.monotonic()), sent, len(self.stack.exited()))

    def has_recovered(self, healed: float) -> bool:
        return have_recovered(self.groups, max(healed, time.monotonic() - 2))

    def errors(self) -> dict[str, int]:
        return dict(sum((seen.errors.copy() for seen in self.groups), Counter[str]()).most_common(10))


def run_trial(scenario: Scenario, is_peer: bool, output: Path, lock: Path) -> tuple[Metrics, dict[str, int]]:
    """Returns the figures and the most frequent errors, and leaves the servers' logs in `output`.

    The start of kube-apiserver takes much CPU time, so the `lock` allows one at a time. The data is in memory, so
    trials share no disk.
    """
    os.setpgid(0, 0)
    (memory := output / "memory").mkdir()
    run("mount", "-t", "tmpfs", "tmpfs", memory)
    tempfile.tempdir = str(memory)
    # The end of this process ends all others, and with them the mounts.
    trial = Trial(Stack(scenario, Network(scenario, memory), is_peer=is_peer))
    try:
        trial.start_servers(lock)
        trial.start_clients()
        trial.warm_up()
        return trial.measure(), trial.errors()
    finally:
        for log in trial.stack.directory.glob("*.log"):
            shutil.copy(log, output)
