"""A case is a family, a seed and a number, from which its history can be generated again and again."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from random import Random

from .families import (
    accounts,
    jobs,
    namespaces,
    owners,
    pods,
    policies,
    quotas,
    roles,
    service_cidrs,
    volumes,
    webhooks,
)
from .history import History


@dataclass(frozen=True)
class Family:
    generate: Callable[[History, Random], None]
    weight: int
    waits: bool = False  # Whether its histories wait for timers of ten seconds or more.


# Cases start in this order, so that the long waits pass while the other cases run.
FAMILIES = {
    "orphaned-pods": Family(pods.orphaned, 1, waits=True),
    "pods": Family(pods.terminating, 2, waits=True),
    "webhooks": Family(webhooks.generate, 2, waits=True),
    "service-cidrs": Family(service_cidrs.generate, 1, waits=True),
    "namespaces": Family(namespaces.generate, 4),
    "references": Family(owners.odd_reference, 12),
    "cascades": Family(owners.cascade, 5),
    "owners": Family(owners.graph, 36),
    "quotas": Family(quotas.generate, 8),
    "roles": Family(roles.generate, 5),
    "claims": Family(volumes.claim, 5),
    "volumes": Family(volumes.volume_and_class, 5),
    "tokens": Family(accounts.tokens, 5),
    "defaults": Family(accounts.defaults, 3),
    "jobs": Family(jobs.generate, 4),
    "policies": Family(policies.generate, 3),
}
SERIALS = count()


@dataclass(frozen=True)
class Case:
    family: str
    seed: int
    number: int

    def new_history(self) -> History:
        """Returns the same history each time, with names that have not been used."""
        history = History(next(SERIALS))
        FAMILIES[self.family].generate(history, Random(f"{self.seed}/{self}"))
        history.variant = f"{self.family}/{history.variant}".rstrip("/")
        return history

    def __str__(self) -> str:
        return f"{self.family}/{self.number}"


def sample(families: list[str], seed: int, size: int) -> list[Case]:
    """Starts with one case of each family, and shares the rest by weight."""
    cases = (Case(name, seed, number) for name in families for number in range(size))
    chosen = sorted(cases, key=lambda case: case.number / FAMILIES[case.family].weight)[:size]
    return sorted(chosen, key=lambda case: list(FAMILIES).index(case.family))
