"""The steps of a history. A step names a front-end by its index, and the first one takes all writes."""

import signal
from dataclasses import dataclass
from enum import Enum

from .formats import Format
from .population import Population


class Choice(Enum):
    """Which objects a step deletes."""

    RANDOM = "at random"
    ALTERNATE = "evenly spread"
    OLDEST = "the oldest"
    NEWEST = "the newest"


class Removal(Enum):
    """How the objects of a runaway go."""

    SINGLY = "delete them one by one"
    OWNER = "delete their owner"
    OWNER_IN_FOREGROUND = "delete their owner in the foreground"
    NAMESPACE = "delete their namespace"
    NONE = "keep them"


@dataclass(frozen=True)
class Runaway:
    """Fills a namespace of its own, or a cluster-scoped resource, and then removes it all."""

    population: Population
    count_max: int
    restarts: bool
    removal: Removal

    def __str__(self) -> str:
        restart = "restart, " if self.restarts else ""
        return f"run away with up to {self.count_max} {self.population}, {restart}and {self.removal.value}"


@dataclass(frozen=True)
class Patches:
    """Small patches of a few large objects, all at once."""

    plural: str
    object_bytes: int
    count: int
    webhook_seconds: float

    def __str__(self) -> str:
        return f"{self.count} patches of {self.plural} of {self.object_bytes} B behind {self.webhook_seconds} s"


@dataclass(frozen=True)
class Crowd:
    """The largest namespace replaces its Pods, while a runaway takes the rest of the room."""

    shop_percent: int
    shop_pod_bytes: int
    population: Population
    # The runaway writes to so many namespaces. With 0, it creates one for each object.
    namespaces: int
    connections: int
    # The store's, if that is to run out before the memory.
    quota_bytes: int | None
    leaks_watches: bool
    patches: Patches | None

    def __str__(self) -> str:
        room = f"a quota of {self.quota_bytes} B" if self.quota_bytes else "the memory"
        parts = [
            f"churn in {self.shop_percent} % of {room}",
            f"run away with {self.population} in {self.namespaces or 'new'} namespaces, {self.connections} at once",
            "leak watches" * self.leaks_watches,
            str(self.patches or ""),
        ]
        return ", ".join(filter(None, parts))


@dataclass(frozen=True)
class Readers:
    """Some clients list as fast as they can, and others read nothing, while the objects are updated."""

    population: Population
    fast: int
    stalled: int
    updates_max: int

    def __str__(self) -> str:
        return f"update up to {self.updates_max} {self.population} under {self.fast} lists and {self.stalled} stalled"


@dataclass(frozen=True)
class Create:
    population: Population
    count: int
    # The step ends after so many refusals, because some clients do not stop at the first.
    refusals_max: int

    def __str__(self) -> str:
        return f"create up to {self.count} {self.population}"


@dataclass(frozen=True)
class Grow:
    """Adds an annotation to every object, in several rounds."""

    population: Population
    added_bytes: int
    rounds: int
    count_max: int
    refusals_max: int

    def __str__(self) -> str:
        return (
            f"add {self.added_bytes} bytes to {self.population}, up to {self.count_max} times in {self.rounds} rounds"
        )


@dataclass(frozen=True)
class Relabel:
    population: Population
    count_max: int

    def __str__(self) -> str:
        return f"update up to {self.count_max} {self.population} without growing them"


@dataclass(frozen=True)
class StatusWaves:
    """Divides Pods at random among the writers, which take their turns."""

    population: Population
    writers: int
    count_max: int

    def __str__(self) -> str:
        return f"write the status of up to {self.count_max} {self.population} in {self.writers} waves"


@dataclass(frozen=True)
class List:
    population: Population
    front_end: int
    format: Format
    page_size: int | None

    def __str__(self) -> str:
        paging = f"in pages of {self.page_size}" if self.page_size else "without a limit"
        return f"list {self.population} as {self.format.name} {paging} on front-end-{self.front_end + 1}"


@dataclass(frozen=True)
class Delete:
    population: Population
    percent: int
    choice: Choice

    def __str__(self) -> str:
        return f"delete {self.percent} % of {self.population}, {self.choice.value}"


@dataclass(frozen=True)
class DeleteCollection:
    population: Population
    slice_number: int

    def __str__(self) -> str:
        return f"delete the collection of {self.population} with the label slice={self.slice_number}"


@dataclass(frozen=True)
class Restart:
    front_end: int
    signal: signal.Signals

    def __str__(self) -> str:
        return f"restart front-end-{self.front_end + 1} with {self.signal.name}"


@dataclass(frozen=True)
class Recover:
    """Deletes half of the objects of each kind, after which creates must succeed."""

    choice: Choice

    def __str__(self) -> str:
        return f"delete half of all objects, {self.choice.value}, and create again"


@dataclass(frozen=True)
class Verify:
    def __str__(self) -> str:
        return "compare all front-ends and watches with the model"


Step = (
    Runaway
    | Crowd
    | Readers
    | Create
    | Grow
    | Relabel
    | StatusWaves
    | List
    | Delete
    | DeleteCollection
    | Restart
    | Recover
    | Verify
)
