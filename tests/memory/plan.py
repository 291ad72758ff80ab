"""Draws servers, data and a history from a seed."""

import random
import signal
from dataclasses import dataclass
from enum import Enum

from . import steps
from .formats import FORMATS, PROTOBUF
from .kinds import (
    BULK_KINDS,
    CONFIG_MAPS,
    DEFINITIONS_WITH_RULES,
    EVENTS,
    KINDS,
    LARGE_DEFINITIONS,
    NAMESPACES,
    PODS,
    ROLE_BINDINGS,
    Kind,
)
from .pods import STATUS_WRITERS
from .population import SLICES, Likeness, Population

LARGE_LIMIT_MIB = 256
# Annotations may take 256 KiB. One part of that is for the filler, and one for updates.
FILLER_BYTES_MAX = 150_000
GROWTH_BYTES_MAX = 100_000
# A write of so many bytes takes about twice as long as an empty one.
BYTES_PER_WRITE = 6000


class Topology(Enum):
    SINGLE = "one front-end"
    PAIR = "two front-ends"
    STANDALONE = "standalone"


@dataclass(frozen=True)
class Effort:
    """Bounds the duration of a history. Writes are counted as those of tiny objects."""

    writes_per_step: int
    writes_per_fill: int
    writes_per_runaway: int
    # Before and after the fill.
    steps_per_phase: int


FULL = Effort(writes_per_step=24_000, writes_per_fill=200_000, writes_per_runaway=70_000, steps_per_phase=3)
QUICK = Effort(writes_per_step=6_000, writes_per_fill=30_000, writes_per_runaway=10_000, steps_per_phase=2)


@dataclass(frozen=True)
class Watch:
    population: Population
    front_end: int


@dataclass(frozen=True)
class Plan:
    seed: int
    topology: Topology
    # One for each front-end, the largest first.
    limits_mib: list[int]
    has_controllers: bool
    populations: list[Population]
    watches: list[Watch]
    steps: list[steps.Step]
    quota_bytes: int | None = None

    def __str__(self) -> str:
        limits = "+".join(map(str, self.limits_mib))
        return f"{self.topology.value}, {limits} MiB, {' '.join(map(str, self.populations))}".removesuffix(", ")

    def in_full(self) -> str:
        lines = [f"seed {self.seed}: {self}, {'with' if self.has_controllers else 'without'} controllers"]
        lines += [f"watch {watch.population} on front-end-{watch.front_end + 1}" for watch in self.watches]
        lines += [f"{number}. {step}" for number, step in enumerate(self.steps, 1)]
        return "\n  ".join(lines)


def draw_plan(seed: int, *, is_quick: bool, limit_mib: int | None) -> Plan:
    rng = random.Random(seed)
    topology = rng.choice([Topology.SINGLE, Topology.SINGLE, Topology.PAIR, Topology.STANDALONE])
    # By the seed's number, so that every range of five has one.
    drawn_mib = draw_limit(rng, topology, is_large=seed % 5 == 0 and not is_quick)
    limits_mib = [limit_mib or drawn_mib]
    if topology == Topology.PAIR:
        limits_mib.append(max(limits_mib[0] // 2, min(limits_mib[0], 64)))

    populations = draw_populations(rng, limits_mib[0])
    watches = [Watch(each, rng.randrange(len(limits_mib))) for each in rng.sample(populations, 2)]
    # By the seed's number too, so that every kind gets its turn.
    bulk = BULK_KINDS[seed // 2 % len(BULK_KINDS)]
    # Only controllers finish the deletion of these. A Job's adds the finalizer `orphan` by default.
    has_controllers = rng.random() < 0.6 or bulk.plural in ("namespaces", "persistentvolumeclaims", "jobs")
    history = History(rng, QUICK if is_quick else FULL, limits_mib, populations)
    if seed % 4 == 2:
        crowd = history.crowd()
        return Plan(seed, topology, limits_mib, has_controllers, [], [], [crowd], crowd.quota_bytes)
    drawn = (
        [history.runaway(bulk, has_controllers=has_controllers), *history.aftermath()] if seed % 2 else history.draw()
    )
    return Plan(seed, topology, limits_mib, has_controllers, populations, watches, drawn)


def capacity_plans(limit_mib: int) -> list[Plan]:
    """Each fills a front-end with one kind of data until it is refused, and restarts it."""
    kinds = [LARGE_DEFINITIONS, DEFINITIONS_WITH_RULES, ROLE_BINDINGS, PODS, CONFIG_MAPS, EVENTS]
    plans = []
    for number, kind in enumerate(kinds, 1):
        population = Population(kind, 0, Likeness.EQUAL, owners=int(kind == PODS))
        # Events are never refused. These are more than the limit.
        count_max = (limit_mib << 20) // (EVENTS.base_bytes if kind == EVENTS else 100)
        runaway = steps.Runaway(population, count_max, restarts=True, removal=steps.Removal.NONE)
        plans.append(Plan(number, Topology.SINGLE, [limit_mib], False, [], [], [runaway]))
    return plans


def draw_limit(rng: random.Random, topology: Topology, *, is_large: bool) -> int:
    if is_large:
        return rng.choice([LARGE_LIMIT_MIB, LARGE_LIMIT_MIB, 320, 512])
    match topology:
        case Topology.SINGLE:
            return rng.choice([64, 64, 64, 80, 96, 128])
        case Topology.PAIR:
            return rng.choice([96, 128, 128])
        case Topology.STANDALONE:
            return rng.choice([128, 128, 160, 192])


def draw_populations(rng: random.Random, limit_mib: int) -> list[Population]:
    """The last one is ballast: large objects that stay in memory, and reach the limit with few writes."""
    # Real clusters have these two in the largest numbers.
    weights = [4 if kind in (PODS, CONFIG_MAPS) else 1 for kind in KINDS]
    kinds = list(dict.fromkeys(rng.choices(KINDS, weights, k=rng.randint(1, 3))))
    populations = [draw_population(rng, kind, limit_mib) for kind in kinds]

    ballast = rng.choice([kind for kind in KINDS if not kind.is_evictable and kind not in kinds])
    return [*populations, Population(ballast, rng.randint(20_000, FILLER_BYTES_MAX), Likeness.UNIQUE)]


def draw_population(rng: random.Random, kind: Kind, limit_mib: int) -> Population:
    small = rng.randint(50, 2000)
    medium = rng.randint(2000, 20_000)
    large = rng.randint(20_000, FILLER_BYTES_MAX)
    sizes = [medium, large] if limit_mib >= LARGE_LIMIT_MIB else [0, 0, 0, 0, small, small, medium, large]
    owners = rng.choice([0, 1, 1, 1, 2, 7]) if kind == PODS else 0
    return Population(kind, rng.choice(sizes), rng.choice(list(Likeness)), owners)


class History:
    def __init__(self, rng: random.Random, effort: Effort, limits_mib: list[int], populations: list[Population]):
        self.rng = rng
        self.effort = effort
        self.front_ends = len(limits_mib)
        self.limit_bytes = limits_mib[0] << 20
        self.populations = populations[:-1]
        self.ballast = populations[-1]
        self.growth_left = dict.fromkeys(populations, GROWTH_BYTES_MAX)

    def draw(self) -> list[steps.Step]:
        """Some data, a fill that usually ends in a refusal, and the recovery, with any steps between them."""
        history: list[steps.Step] = [self.create(population) for population in self.populations]
        history += [self.status_waves(each) for each in self.populations if each.kind == PODS and self.chance(0.8)]
        history += self.phase()
        if self.chance(0.85):
            history.append(self.fill())
        if self.chance(0.6):
            history.append(self.creep())
        history += self.phase()
        history += [steps.Verify(), steps.Recover(self.choice()), steps.Verify()]
        return history

    def aftermath(self) -> list[steps.Step]:
        """The memory that a runaway has taken must serve other data."""
        return [self.fill_with(self.ballast), self.any_step(), steps.Verify()]

    def runaway(self, kind: Kind, *, has_controllers: bool) -> steps.Step:
        removals = [steps.Removal.SINGLY]
        if has_controllers and kind.is_namespaced and kind != EVENTS:
            removals = [steps.Removal.OWNER, steps.Removal.OWNER_IN_FOREGROUND, steps.Removal.NAMESPACE, *removals]
        removal = self.rng.choice(removals)

        # The objects are as small as they can be for the writes to reach the limit.
        writes = self.effort.writes_per_runaway
        filler_bytes = max(2 * self.limit_bytes // writes - 2 * kind.base_bytes - 1000, 0)
        if kind == NAMESPACES:
            # Each takes long to delete.
            filler_bytes = self.limit_bytes // 3000
        population = Population(
            kind,
            min(filler_bytes, FILLER_BYTES_MAX),
            Likeness.UNIQUE,
            owners=int(removal in (steps.Removal.OWNER, steps.Removal.OWNER_IN_FOREGROUND)),
            has_finalizer=kind != EVENTS and self.chance(0.6),
        )
        return steps.Runaway(population, affordable(population, writes), self.chance(0.4), removal)

    def crowd(self) -> steps.Crowd:
        quota_bytes = self.rng.choice([None, None, self.limit_bytes // 5])
        namespaces = self.rng.choice([1, 1, 3, 20, 0])
        # Only a quota stops what can be evicted, and a Pod needs a ServiceAccount in its namespace.
        kinds = [kind for kind in KINDS if kind != EVENTS and (quota_bytes or not kind.is_evictable)]
        kind = self.rng.choice([kind for kind in kinds if namespaces or kind != PODS])
        filler_bytes = self.rng.randint(self.limit_bytes // 4000, min(self.limit_bytes // 500, FILLER_BYTES_MAX))
        patches = steps.Patches(
            self.rng.choice(["configmaps", "podtemplates"]),
            # No store takes a put of more than is left of its quota.
            object_bytes=min(quota_bytes // 100 if quota_bytes else self.limit_bytes // 200, 900_000),
            count=self.rng.choice([20, 60]),
            webhook_seconds=self.rng.choice([0, 0.05, 0.2]),
        )
        return steps.Crowd(
            shop_percent=self.rng.randint(55, 85),
            shop_pod_bytes=self.rng.randint(10_000, 30_000),
            population=Population(kind, filler_bytes, Likeness.UNIQUE),
            namespaces=namespaces,
            connections=self.rng.choice([1, 4, 32]),
            quota_bytes=quota_bytes,
            leaks_watches=self.chance(0.5),
            patches=patches if self.chance(0.6) else None,
        )

    def phase(self) -> list[steps.Step]:
        """Usually has a restart, which often meets the data just as the previous phase has left it."""
        phase = [self.any_step() for _ in range(self.effort.steps_per_phase)]
        if self.chance(0.9):
            position = self.rng.choice([0, self.rng.randint(1, len(phase))])
            phase.insert(position, self.restart())
        return phase

    def any_step(self) -> steps.Step:
        population = self.rng.choice([*self.populations * 4, self.ballast])
        weights = {
            self.create: 1,
            self.grow: 3,
            self.relabel: 1,
            self.status_waves: 2 if population.kind == PODS else 0,
            self.list_objects: 5,
            self.readers: 3,
            self.delete: 1,
            self.delete_collection: 1,
        }
        (draw,) = self.rng.choices(list(weights), list(weights.values()))
        return draw(population)

    def create(self, population: Population) -> steps.Step:
        most = self.count(population, self.effort.writes_per_step, self.limit_bytes // 4)
        return steps.Create(population, self.rng.randint(most // 2, most), self.refusals_max())

    def fill(self) -> steps.Step:
        return self.fill_with(self.rng.choice([self.ballast, self.rng.choice(self.populations)]))

    def fill_with(self, population: Population) -> steps.Step:
        # Evicted bodies take no memory, so some data is never refused.
        count = self.count(population, self.effort.writes_per_fill, self.limit_bytes * 3 // 2)
        return steps.Create(population, count, self.refusals_max())

    def grow(self, population: Population) -> steps.Step:
        added_bytes = self.rng.choice([self.rng.randint(50, 1000), self.rng.randint(2000, 30_000)])
        return self.growth(population, added_bytes, self.rng.randint(1, 4), self.updates(population))

    def creep(self) -> steps.Step:
        """Small updates in numbers that add up to a good part of the limit."""
        population = self.rng.choice(self.populations)
        return self.growth(population, self.rng.randint(500, 950), 8, self.updates(population) * 3 // 2)

    def growth(self, population: Population, added_bytes: int, rounds_max: int, updates_max: int) -> steps.Step:
        rounds = min(rounds_max, self.growth_left[population] // added_bytes)
        self.growth_left[population] -= rounds * added_bytes

        count_max = min(updates_max, self.limit_bytes // added_bytes)
        return steps.Grow(population, added_bytes, rounds, count_max, self.refusals_max())

    def relabel(self, population: Population) -> steps.Step:
        return steps.Relabel(population, self.updates(population) // 4)

    def status_waves(self, population: Population) -> steps.Step:
        return steps.StatusWaves(population, self.rng.randint(2, len(STATUS_WRITERS)), self.updates(population))

    def list_objects(self, population: Population) -> steps.Step:
        formats = [each for each in FORMATS if population.kind.has_protobuf or each != PROTOBUF]
        page_size = self.rng.choice([None, None, 500, self.rng.randint(100, 5000)])
        return steps.List(population, self.rng.randrange(self.front_ends), self.rng.choice(formats), page_size)

    def readers(self, population: Population) -> steps.Step:
        fast, stalled = self.rng.randint(1, 8), self.rng.choice([1, 4, 16])
        return steps.Readers(population, fast, stalled, self.updates(population) // 2)

    def delete(self, population: Population) -> steps.Step:
        return steps.Delete(population, self.rng.randint(1, 30), self.choice())

    def delete_collection(self, population: Population) -> steps.Step:
        return steps.DeleteCollection(population, self.rng.randrange(SLICES))

    def restart(self) -> steps.Step:
        return steps.Restart(self.rng.randrange(self.front_ends), self.rng.choice([signal.SIGKILL, signal.SIGTERM]))

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def choice(self) -> steps.Choice:
        return self.rng.choice([steps.Choice.RANDOM, *steps.Choice])

    def refusals_max(self) -> int:
        return self.rng.choice([1, 1, 300])

    def updates(self, population: Population) -> int:
        return affordable(population, self.effort.writes_per_step)

    def count(self, population: Population, writes: int, filler_bytes_max: int) -> int:
        return min(affordable(population, writes), filler_bytes_max // max(population.filler_bytes, 1))


def affordable(population: Population, writes: int) -> int:
    """Returns how many of these objects can be written in the time of so many tiny ones."""
    return writes * BYTES_PER_WRITE // (BYTES_PER_WRITE + population.object_bytes)
