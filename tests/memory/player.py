"""Plays the steps of a plan on a cluster, and checks what must hold after each."""

import random
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

from ..support.testbed import Request, until
from . import crowd, runaway, steps
from .failure import RETRY_SECONDS, TIMEOUT_SECONDS, Failure
from .formats import COMPACT_JSON
from .invariants import BYSTANDER, check_bystander, check_whole_or_closed
from .kinds import NAMESPACE, RBAC, WIDGETS, Content, widget_definition
from .model import Model
from .plan import Plan
from .pods import STATUS_WRITERS, create_owner
from .population import Population, Requests, slice_of
from .reads import PAGE_SIZE, check_contents, check_list, require, with_retries
from .servers import ORDINARY_USERS, TENANT, Cluster, FrontEnd
from .watches import CheckedWatch
from .writes import Write, Writer

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
READ_BYTES = 1 << 20


class Player:
    def __init__(self, plan: Plan, cluster: Cluster) -> None:
        self.plan = plan
        self.cluster = cluster
        self.writer = Writer(cluster.writer)
        self.models: dict[Population, Model] = {}
        self.watches: list[CheckedWatch] = []
        self.step_number = 0
        self.rng = random.Random(plan.seed)
        self.objects_max = 0
        self.runaway: runaway.Accepted | None = None
        self.replaced_pods = 0

    def set_up(self) -> None:
        for front_end in self.cluster.front_ends:
            self.wait_until_ready(front_end)

        binding = {
            "metadata": {"name": TENANT},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "User", "name": user} for user in ORDINARY_USERS],
        }
        self.post(Request("POST", f"{RBAC}/clusterrolebindings", binding))
        self.post(Request("POST", CRDS, widget_definition()))
        for namespace in (NAMESPACE, BYSTANDER):
            runaway.create_namespace(self.cluster.writer, namespace)
        until("the CRD is served", lambda: all(each.passes(WIDGETS.path()) for each in self.cluster.front_ends))

        for population in self.plan.populations:
            owners = [self.post(create_owner(number)) for number in range(population.owners)]
            self.models[population] = Model(Requests(population, owners))
        for watch in self.plan.watches:
            self.watches.append(CheckedWatch(self.cluster.front_ends[watch.front_end], self.models[watch.population]))

    def post(self, request: Request) -> Content:
        return runaway.post(self.cluster.writer, request)

    def close(self) -> None:
        for watch in self.watches:
            watch.stop()

    def play(self, step: steps.Step) -> None:
        self.step_number += 1
        # How far the earlier steps came before a refusal must not change the choices of this one.
        self.rng = random.Random(f"{self.plan.seed}/{self.step_number}")
        try:
            self.dispatch(step)
        finally:
            self.objects_max = max(self.objects_max, sum(len(model.revisions) for model in self.models.values()))

        for server in self.cluster.servers:
            server.check_alive()
        if self.cluster.writer.has_ever_closed():
            raise Failure("the front-end that has accepted all data has closed")
        check_bystander(self.cluster.writer, step.population.kind.plural if isinstance(step, steps.Runaway) else "")
        for front_end in self.cluster.front_ends[1:]:
            check_whole_or_closed(front_end)
        for watch in self.watches:
            watch.check_events()

    def dispatch(self, step: steps.Step) -> None:
        match step:
            case steps.Runaway():
                restart = steps.Restart(0, signal.SIGKILL)
                self.runaway = runaway.play(step, self.writer, lambda: self.restart(self.cluster.writer, restart))
            case steps.Crowd():
                self.replaced_pods = crowd.play(step, self.cluster, self.rng)
            case steps.Readers():
                self.read_while_updating(self.models[step.population], step)
            case steps.Create():
                self.create(self.models[step.population], step.count, step.refusals_max)
            case steps.Grow():
                self.grow(self.models[step.population], step)
            case steps.Relabel():
                self.relabel(self.models[step.population], step.count_max)
            case steps.StatusWaves():
                self.write_statuses(self.models[step.population], step)
            case steps.List():
                front_end = self.cluster.front_ends[step.front_end]
                check_list(front_end, self.models[step.population], step.format, step.page_size)
            case steps.Delete():
                self.delete(self.models[step.population], step.percent, step.choice)
            case steps.DeleteCollection():
                self.delete_collection(self.models[step.population], step.slice_number)
            case steps.Restart():
                self.restart(self.cluster.front_ends[step.front_end], step)
            case steps.Recover():
                self.recover(step.choice)
            case steps.Verify():
                self.verify()

    def create(self, model: Model, count: int, refusals_max: int) -> bool:
        """Returns whether all were accepted."""
        numbers = (model.new_number() for _ in range(count))
        writes = (Write(number, model.requests.create(number)) for number in numbers)
        return self.writer.offer(model, writes, refusals_max)

    def grow(self, model: Model, step: steps.Grow) -> None:
        left = step.count_max
        for turn in range(step.rounds):
            key = f"note-{self.step_number}-{turn}"
            numbers = self.sample(model, left)
            left -= len(numbers)

            writes = (Write(number, model.requests.annotate(number, key, step.added_bytes)) for number in numbers)
            if not self.writer.offer(model, writes, step.refusals_max) or not left:
                return

    def relabel(self, model: Model, count_max: int) -> None:
        numbers = self.sample(model, count_max)
        writes = (Write(number, model.requests.relabel(number, self.step_number)) for number in numbers)
        # A replica that differs more from its template takes more memory.
        self.writer.offer(model, writes, refusals_max=300)

    def read_while_updating(self, model: Model, step: steps.Readers) -> None:
        front_end = self.cluster.writer
        request = Request("GET", model.requests.path).with_token(TENANT)

        def read() -> None:
            # It may get 429, or be cut off.
            with suppress(OSError), front_end.client() as client, client.stream(request) as stream:
                while stream.read(READ_BYTES):
                    pass

        with ExitStack() as stack, ThreadPoolExecutor(step.fast) as pool:
            lists = [pool.submit(read) for _ in range(step.fast)]
            for _ in range(step.stalled):
                stack.enter_context(closing(front_end.client().begin(request)))
                self.relabel(model, step.updates_max // step.stalled)
            check_bystander(front_end)
            stack.close()
            for each in lists:
                each.result()

    def write_statuses(self, model: Model, step: steps.StatusWaves) -> None:
        numbers = self.sample(model, step.count_max)
        for turn, (manager, status) in enumerate(self.rng.sample(STATUS_WRITERS, step.writers)):
            wave = numbers[turn :: step.writers]
            writes = (Write(number, model.requests.set_status(number, manager, status(number))) for number in wave)
            self.writer.offer(model, writes, refusals_max=1)

    def sample(self, model: Model, count_max: int) -> list[int]:
        return self.rng.sample(sorted(model.revisions), min(count_max, len(model.revisions)))

    def delete(self, model: Model, percent: int, choice: steps.Choice) -> None:
        numbers = sorted(model.revisions)
        count = (len(numbers) * percent + 99) // 100
        match choice:
            case steps.Choice.RANDOM:
                chosen = self.rng.sample(numbers, count)
            case steps.Choice.ALTERNATE:
                chosen = [numbers[index * len(numbers) // count] for index in range(count)]
            case steps.Choice.OLDEST:
                chosen = numbers[:count]
            case steps.Choice.NEWEST:
                chosen = numbers[len(numbers) - count :]
        self.writer.insist(model, (Write(number, model.requests.delete(number)) for number in chosen))

    def delete_collection(self, model: Model, slice_number: int) -> None:
        request = model.requests.delete_slice(slice_number)
        with self.cluster.writer.client() as client:
            require(request, with_retries(client, request))
        for number in [number for number in model.revisions if slice_of(number) == slice_number]:
            model.remove(number)

    def restart(self, front_end: FrontEnd, step: steps.Restart) -> None:
        front_end.restart(step.signal)
        until(f"{front_end.name} passes /livez", lambda: front_end.passes("/livez"), TIMEOUT_SECONDS)

        if front_end is self.cluster.writer:
            self.wait_until_ready(front_end, ", because it had accepted all data")
        else:
            self.wait_until_settled(front_end)
        self.check_objects(front_end)

    def wait_until_ready(self, front_end: FrontEnd, reason: str = "") -> None:
        until(f"{front_end.name} is ready{reason}", lambda: front_end.passes("/readyz"), TIMEOUT_SECONDS)

    def wait_until_settled(self, front_end: FrontEnd) -> None:
        until(
            f"{front_end.name} is ready or closed",
            lambda: front_end.passes("/readyz") or front_end.is_closed(),
            TIMEOUT_SECONDS,
            interval=RETRY_SECONDS,
        )

    def recover(self, choice: steps.Choice) -> None:
        for model in self.models.values():
            self.delete(model, 50, choice)

        until(
            "creates of every kind are accepted again",
            lambda: all(self.create(model, count=1, refusals_max=1) for model in self.models.values()),
            TIMEOUT_SECONDS,
            interval=1,
            details=lambda: self.writer.last_refusal,
        )

    def verify(self) -> None:
        for front_end in self.cluster.front_ends:
            self.wait_until_settled(front_end)
            self.check_objects(front_end)
        for watch in self.watches:
            watch.check_caught_up()

    def check_objects(self, front_end: FrontEnd) -> None:
        for model in self.models.values():
            check_list(front_end, model, COMPACT_JSON, PAGE_SIZE)
            check_contents(front_end, model, self.rng)
