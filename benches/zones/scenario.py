"""Scenarios: the hosts, their links and the faults. They come from a TOML file, or from a seed."""

import random
import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import combinations, permutations, product
from pathlib import Path
from typing import Any, TypeVar, get_type_hints

ZONES = 1, 2, 3
# A server's number is its zone.
MEMBERS = [f"member-{zone}" for zone in ZONES]
FRONT_ENDS = [f"front-end-{zone}" for zone in ZONES[:2]]
SERVERS = MEMBERS + FRONT_ENDS
# Runs the clients and haproxy.
CLIENTS = "clients"
HOSTS = [*SERVERS, CLIENTS]
FAILURES = "refuse", "hang", "slow", "restart"

T = TypeVar("T")


class Invalid(Exception):
    """Has a message for the author of a scenario."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Invalid(message)


@dataclass(kw_only=True)
class Fault:
    # Seconds after the measurement has begun.
    at: float = 0
    seconds: float = 15

    @property
    def end(self) -> float:
        return self.at + self.seconds

    def check(self) -> None:
        require(self.at >= 0 and self.seconds > 0, "`at` must not be negative, and `seconds` must be positive")


@dataclass(kw_only=True)
class PacketFault(Fault):
    """Drops all packets on some paths."""

    # If set, the paths are down and up in turns, each for this long.
    flap_seconds: float = 0

    def check(self) -> None:
        super().check()
        require(self.flap_seconds >= 0, "`flap_seconds` must not be negative")

    def paths(self) -> Iterator[tuple[str, str]]:
        raise NotImplementedError

    def is_down(self, now: float) -> bool:
        return self.at <= now < self.end and not (self.flap_seconds and (now - self.at) // self.flap_seconds % 2)


@dataclass(kw_only=True)
class Cut(PacketFault):
    hosts: list[str]
    others: list[str]
    # Drops only what `hosts` send.
    one_way: bool = False

    def check(self) -> None:
        super().check()
        for side in self.hosts, self.others:
            require(side and all(host in HOSTS for host in side), f"each side of a cut needs some of {HOSTS}")
        require(not set(self.hosts) & set(self.others), "a host cannot be on both sides of a cut")

    def paths(self) -> Iterator[tuple[str, str]]:
        yield from product(self.hosts, self.others)
        if not self.one_way:
            yield from product(self.others, self.hosts)


@dataclass(kw_only=True)
class LoseZone(PacketFault):
    """No packet reaches or leaves any server of the zone."""

    zone: int

    def check(self) -> None:
        super().check()
        require(self.zone in ZONES, f"`zone` must be one of {ZONES}")

    def paths(self) -> Iterator[tuple[str, str]]:
        return (path for path in permutations(HOSTS, 2) if any(host.endswith(f"-{self.zone}") for host in path))


@dataclass(kw_only=True)
class Freeze(Fault):
    host: str

    def check(self) -> None:
        super().check()
        require(self.host in SERVERS, f"`host` must be one of {SERVERS}")


@dataclass(kw_only=True)
class SlowDisk(Fault):
    host: str
    fsync_ms: int

    def check(self) -> None:
        super().check()
        require(self.host in MEMBERS, f"`host` must be one of {MEMBERS}")
        require(self.fsync_ms > 0, "`fsync_ms` must be positive")


@dataclass(kw_only=True)
class LargeObject(Fault):
    """One ConfigMap of random text is created through the first front-end. Its request times out after `seconds`."""

    kilobytes: int

    def check(self) -> None:
        super().check()
        require(0 < self.kilobytes <= 1000, "`kilobytes` must be from 1 to 1000")


@dataclass(kw_only=True)
class Dependencies(Fault):
    """Everything that the front-ends call, apart from the store, fails in this way."""

    how: str

    def check(self) -> None:
        super().check()
        require(self.how in FAILURES, f"`how` must be one of {FAILURES}")


KINDS: dict[str, type[Fault]] = {
    "cut": Cut,
    "lose-zone": LoseZone,
    "freeze": Freeze,
    "slow-disk": SlowDisk,
    "large-object": LargeObject,
    "dependencies": Dependencies,
}


@dataclass(kw_only=True)
class Scenario:
    """`faults.toml` describes the fields."""

    topology: str = "all"
    leader: int = 1
    clients: int = 1
    round_trip_ms: float = 20
    loss_percent: float = 0
    megabits: float = 0
    seconds: float = 10
    faults: list[Fault] = field(default_factory=list)

    def check(self) -> None:
        require(self.topology in ("all", "local"), "`topology` must be `all` or `local`")
        require(self.leader in ZONES and self.clients in ZONES, f"`leader` and `clients` must be among {ZONES}")
        require(min(self.round_trip_ms, self.megabits) >= 0, "`round_trip_ms` and `megabits` must not be negative")
        require(0 <= self.loss_percent < 100, "`loss_percent` must be at least 0, and below 100")
        require(self.seconds >= 1, "`seconds` must be at least 1")
        for fault in self.faults:
            fault.check()
        for one, other in combinations((fault for fault in self.faults if isinstance(fault, Freeze | SlowDisk)), 2):
            is_apart = one.end < other.at or other.end < one.at
            require(is_apart or type(one) is not type(other) or one.host != other.host, f"{one} overlaps {other}")
        require(sum(isinstance(fault, Dependencies) for fault in self.faults) <= 1, "dependencies can fail only once")

    @property
    def end(self) -> float:
        return max([self.seconds, *(fault.end for fault in self.faults)])

    @property
    def is_healthy(self) -> bool:
        return not (self.faults or self.loss_percent or self.megabits)

    @property
    def has_dependencies(self) -> bool:
        return any(isinstance(fault, Dependencies) for fault in self.faults)

    def zone(self, host: str) -> int:
        return self.clients if host == CLIENTS else int(host[-1])

    def write_bound_ms(self) -> float | None:
        """Returns kuorum's bound for the median write, which applies to clients beside their front-end."""
        if not self.is_healthy or self.clients != 1:
            return None
        return self.round_trip_ms * (1 if self.leader == self.clients else 2) + 5


def build(kind: type[T], table: Mapping[str, object]) -> T:
    types = get_type_hints(kind)
    for key, value in table.items():
        require(key in types, f"`{key}` is none of {', '.join(types)}")
        expected = getattr(types[key], "__origin__", types[key])
        is_number = expected is float and type(value) is int
        require(type(value) is expected or is_number, f"`{key}` must be of type {expected.__name__}")
    try:
        return kind(**table)
    except TypeError as error:
        raise Invalid(error) from error


def parse_fault(table: Any) -> Fault:
    kind = isinstance(table, dict) and table.get("kind")
    require(isinstance(kind, str) and kind in KINDS, f"a fault needs a `kind` among {', '.join(KINDS)}")
    return build(KINDS[table["kind"]], {key: value for key, value in table.items() if key != "kind"})


def parse(text: str) -> dict[str, Scenario]:
    scenarios = {}
    for name, table in tomllib.loads(text).items():
        try:
            require(re.fullmatch(r"(?!seed-)[a-z0-9-]+", name), "a name has a-z, 0-9 and `-`, and no prefix `seed-`")
            require(isinstance(table, dict), "a scenario must be a table")
            scenarios[name] = scenario = build(Scenario, table)
            scenario.faults = [parse_fault(fault) for fault in scenario.faults]
            scenario.check()
        except Invalid as error:
            raise Invalid(f"{name}: {error}") from error
    return scenarios


def load(file: Path) -> dict[str, Scenario]:
    try:
        return parse(file.read_text())
    except (OSError, ValueError, Invalid) as error:
        raise Invalid(f"{file}: {error}") from error


def from_seed(seed: int) -> Scenario:
    """Combines two or three faults, which usually overlap."""
    chance = random.Random(seed)
    member, other = chance.sample(MEMBERS, 2)
    candidates: list[Fault] = [
        Cut(hosts=[member], others=[other], one_way=chance.random() < 0.5),
        Cut(hosts=[other], others=[host for host in MEMBERS if host != other], flap_seconds=chance.choice([0, 2])),
        Cut(hosts=[chance.choice(FRONT_ENDS)], others=chance.sample(MEMBERS, chance.randint(1, 3))),
        LoseZone(zone=chance.choice(ZONES)),
        Freeze(host=chance.choice(SERVERS)),
        SlowDisk(host=chance.choice(MEMBERS), fsync_ms=chance.choice([100, 500])),
        LargeObject(kilobytes=chance.choice([300, 900])),
    ]
    faults = chance.sample(candidates, chance.randint(2, 3))
    for fault in faults:
        fault.at, fault.seconds = chance.randint(0, 6), chance.randint(5, 12)
    return Scenario(
        topology=chance.choice(["all", "local"]),
        leader=chance.choice(ZONES),
        clients=chance.choice(ZONES),
        round_trip_ms=chance.choice([2, 20, 100]),
        loss_percent=chance.choice([0, 0, 1]),
        megabits=chance.choice([0, 0, 10]),
        faults=faults,
    )
