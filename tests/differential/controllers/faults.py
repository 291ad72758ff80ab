"""Hits the front-end that runs kuorum's controllers, again and again, while the cases run."""

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM
from threading import Event

from ...support.testbed import START_SECONDS, KuorumStack, SetupError, command_of
from ..documents import dig
from ..launch import CONTROLLER_FRONT_ENDS
from ..server import Server
from .clock import Clock

SIGNALS = {"kill": SIGKILL, "freeze": SIGSTOP, "stop": SIGTERM}
LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kuorum-controllers"
TICKS_BETWEEN_FAULTS = range(4, 20)


class Faults:
    def __init__(self, processes: KuorumStack, server: Server, clock: Clock, seed: int) -> None:
        self.processes = processes
        self.server = server
        self.clock = clock
        self.random = Random(seed)
        self.count = 0

    @contextmanager
    def injecting(self, faults: list[str]) -> Iterator[None]:
        done = Event()
        with ThreadPoolExecutor(1) as pool:
            injector = pool.submit(self._run, faults, done)
            try:
                yield
            finally:
                done.set()
            injector.result()

    def _run(self, faults: list[str], done: Event) -> None:
        for fault in cycle(faults):
            for _ in range(self.random.choice(TICKS_BETWEEN_FAULTS)):
                self.clock.wait_for_tick()
                if done.is_set():
                    return
            # Steps begin at a tick, so the controllers are busiest shortly after one.
            time.sleep(self.random.uniform(0, 0.2))
            self._inject(fault)
            self.count += 1

    def _inject(self, fault: str) -> None:
        holder = self._holder()
        name = self._front_end(holder)
        pid = self.processes.pid(name)
        command = command_of(pid)

        os.kill(pid, SIGNALS[fault])
        try:
            self.server.wait_until("the leader changes", lambda _: self._holder() not in ("", holder), START_SECONDS)
            # A frozen leader must wake up to a state that its successor has changed.
            for _ in range(4):
                self.clock.wait_for_tick()
        finally:
            if fault == "freeze":
                os.kill(pid, SIGCONT)
            else:
                self.processes.start_again(name, command)

    def _holder(self) -> str:
        return dig(self.server.get(LEASE).json, ["spec", "holderIdentity"]) or ""

    def _front_end(self, holder: str) -> str:
        """A front-end's identity is its address and port."""
        for name in CONTROLLER_FRONT_ENDS:
            if holder.rpartition("_")[2] in command_of(self.processes.pid(name)):
                return name
        raise SetupError(f"no front-end has the leader's identity {holder!r}")
