"""The network: a namespace with a TUN device for each host, and a router that delays, limits, drops and counts packets.

The router needs no netem, which many kernels lack. The calling process's own namespace becomes the clients' host.
"""

import ctypes
import fcntl
import heapq
import math
import multiprocessing
import os
import random
import select
import socket
import struct
import time
from collections import defaultdict
from itertools import count
from pathlib import Path

from servers import run

from zones.scenario import CLIENTS, HOSTS, PacketFault, Scenario

ADDRESSES = {host: f"10.77.0.{number}" for number, host in enumerate(HOSTS, 1)}
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
IP_VERSION, PACKET_BYTES_MAX = 4, 1500
# A link of limited bandwidth drops a packet that would wait longer.
QUEUE_SECONDS_MAX = 0.2


class State(ctypes.Structure):
    """What the router's process shares with its parent. Times are those of `time.monotonic`."""

    _fields_ = (
        ("is_delayed", ctypes.c_bool),
        ("is_lossy_and_limited", ctypes.c_bool),
        ("faults_begin", ctypes.c_double),
        # IP packets from a server to a server in another zone.
        ("bytes_between_zones", ctypes.c_uint64),
    )


class Links:
    """Decides the fate of each packet."""

    def __init__(self, scenario: Scenario, state: State) -> None:
        self.scenario, self.state, self.chance = scenario, state, random.Random(0)
        self.busy_until: dict[tuple[int, int], float] = defaultdict(float)
        self.faults: dict[tuple[str, str], list[PacketFault]] = defaultdict(list)
        for fault in scenario.faults:
            if isinstance(fault, PacketFault):
                for path in fault.paths():
                    self.faults[path].append(fault)

    def arrival(self, source: str, target: str, size: int, now: float) -> float | None:
        """Returns when the packet arrives, unless it is dropped."""
        scenario, state = self.scenario, self.state
        if any(fault.is_down(now - state.faults_begin) for fault in self.faults[source, target]):
            return None
        link = scenario.zone(source), scenario.zone(target)
        if link[0] == link[1]:
            return now
        if state.is_lossy_and_limited:
            if self.chance.random() * 100 < scenario.loss_percent or self.busy_until[link] > now + QUEUE_SECONDS_MAX:
                return None
            if scenario.megabits:
                now = self.busy_until[link] = max(now, self.busy_until[link]) + size * 8 / (scenario.megabits * 1e6)
        if CLIENTS not in (source, target):
            state.bytes_between_zones += size
        return now + (scenario.round_trip_ms / 2000 if state.is_delayed else 0)


def route(devices: dict[str, int], links: Links) -> None:
    sources = {device: host for host, device in devices.items()}
    targets = {socket.inet_aton(address): host for host, address in ADDRESSES.items()}
    in_flight: list[tuple[float, int, int, bytes]] = []
    order = count()
    while True:
        # Unlike epoll, select does not round its timeout up to a millisecond.
        timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for device in select.select(list(sources), [], [], timeout)[0]:
            packet = os.read(device, PACKET_BYTES_MAX)
            target = targets.get(packet[16:20]) if packet[0] >> 4 == IP_VERSION else None
            if target and (arrival := links.arrival(sources[device], target, len(packet), time.monotonic())):
                heapq.heappush(in_flight, (arrival, next(order), devices[target], packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            os.write(*heapq.heappop(in_flight)[2:])


class Network:
    """Lasts as long as the caller's PID and mount namespaces. It must be created before any thread, since it forks."""

    def __init__(self, scenario: Scenario, directory: Path) -> None:
        self.directory = directory
        self.state = multiprocessing.RawValue(State, False, False, math.inf, 0)
        devices = {host: self.add_host(host) for host in HOSTS}
        arguments = devices, Links(scenario, self.state)
        self.router = multiprocessing.get_context("fork").Process(target=route, args=arguments, daemon=True)
        self.router.start()

    def enter(self, host: str) -> list[str]:
        """Returns the words that run a command on this host."""
        return [] if host == CLIENTS else ["nsenter", f"--net={self.directory / host}"]

    def add_host(self, host: str) -> int:
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", host.encode(), IFF_TUN | IFF_NO_PI))
        if host != CLIENTS:
            (namespace := self.directory / host).touch()
            run("unshare", f"--net={namespace}", "true")
            run("ip", "link", "set", host, "netns", namespace)
        for command in "link set lo up", f"addr add {ADDRESSES[host]}/24 dev {host}", f"link set {host} up":
            run(*self.enter(host), "ip", *command.split())
        return device
