"""The largest namespace keeps working without growing, while a smaller one runs away and requests hold memory.

The oracle is etcd with the same room: it would take every write of that namespace, because the room never runs out.
"""

import random
import re
import threading
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http import HTTPStatus
from itertools import count

from ..support.testbed import Bulk, Request
from . import nuisances
from .failure import Failure
from .kinds import LEASES, NAMESPACES, PODS
from .pods import STATUS_WRITERS, create_owner
from .population import Likeness, Population, Requests
from .reads import require, with_retries
from .runaway import create_namespace, post
from .servers import ADMINISTRATOR, OPERATOR, TENANT, Cluster, FrontEnd
from .steps import Crowd
from .writes import Write, settle

SHOP = "shop"
SUCCESS = (HTTPStatus.OK, HTTPStatus.CREATED)
# A runaway goes on until it has been refused so many times in a row.
REFUSALS_MAX = 64
CHURN_PAUSE_SECONDS = 0.02


def gauge(front_end: FrontEnd, name: str) -> float:
    (value,) = re.findall(rf"^{name} (\S+)$", front_end.metrics(), re.MULTILINE)
    return float(value)


def insist(front_end: FrontEnd, request: Request, token: str) -> None:
    with front_end.client(token) as client:
        require(request, with_retries(client, request), SUCCESS)


class Shop:
    """Has a fixed number of Pods, which are replaced and report their status."""

    def __init__(self, front_end: FrontEnd, step: Crowd, room_bytes: float) -> None:
        self.front_end = front_end
        population = Population(PODS, step.shop_pod_bytes, Likeness.UNIQUE)
        self.requests = Requests(population, [], SHOP)
        self.pods = deque(range(int(room_bytes * step.shop_percent / 100 / population.object_bytes)))
        self.rounds = 0

        create_namespace(front_end, SHOP)
        post(front_end, Request("POST", LEASES.path(SHOP), {"metadata": {"name": "operator"}}))
        with front_end.client(OPERATOR) as client:
            for request in map(self.requests.create, self.pods):
                require(request, with_retries(client, request), SUCCESS)

    def churn(self, rng: random.Random, stopped: threading.Event) -> None:
        """Only its newest Pod has a status, so that the namespace does not grow."""
        with self.front_end.client() as client:
            while not stopped.wait(CHURN_PAUSE_SECONDS):
                self.rounds += 1
                old = self.pods.pop()
                self.pods.append(old + 1)
                replacement = [self.requests.delete(old), self.requests.create(old + 1)]
                rng.shuffle(replacement)
                election = {"spec": {"holderIdentity": "h" * rng.randint(1, 30)}}
                takeover = Request("PATCH", f"{LEASES.path(SHOP)}/operator", election)
                manager, status = rng.choice(STATUS_WRITERS)

                requests = [each.with_token(OPERATOR) for each in (*replacement, takeover)]
                for request in (*requests, self.requests.set_status(old + 1, manager, status(old + 1))):
                    require(request, with_retries(client, request), SUCCESS)


def run_away(front_end: FrontEnd, step: Crowd, numbers: Iterator[int]) -> None:
    """Writes until it is refused, and checks whom the refusals name."""
    culprit = "ci-" if step.namespaces else "namespaces"
    spread = [Requests(step.population, [], f"ci-{number}") for number in range(step.namespaces)]
    refusals = 0

    def next_write(number: int) -> Write:
        if spread:
            return Write(number, spread[number % len(spread)].create(number))
        namespace = Request("POST", NAMESPACES.path(), {"metadata": {"name": f"run-{number}"}})
        response = with_retries(client, namespace)
        is_created = response.status == HTTPStatus.CREATED
        return Write(number, Requests(step.population, [], f"run-{number}").create(number) if is_created else namespace)

    with front_end.client(TENANT) as client, Bulk(client, step.connections) as bulk:
        while refusals < REFUSALS_MAX:
            for write, response in settle(bulk, [next_write(next(numbers)) for _ in range(step.connections)]):
                require(write.request, response, (HTTPStatus.CREATED, HTTPStatus.INSUFFICIENT_STORAGE))
                refusals = 0 if response.ok else refusals + 1
                if not response.ok and f'\\"{culprit}'.encode() not in response.body:
                    raise Failure(f"a refusal does not blame {culprit}: {response}")

    named = re.findall(r'^kuorum_growth_refused\{.*name="(.*?)"', front_end.metrics(), re.MULTILINE)
    if not all(name.startswith(culprit) for name in named):
        raise Failure(f"the metrics blame {named}")


def check_shrinking(front_end: FrontEnd, namespace: str) -> None:
    """The control plane can still record the state of a refused namespace, and its tenant can scale it down."""
    path = f"{create_owner(1, namespace).path}/owner-1"
    conditions = [{"type": "ReplicaFailure", "status": "True", "message": "x" * 500}]
    insist(front_end, Request("PATCH", f"{path}/status", {"status": {"conditions": conditions}}), ADMINISTRATOR)
    insist(front_end, Request("PATCH", f"{path}/scale?fieldManager=kubectl", {"spec": {"replicas": 0}}), TENANT)


def play(step: Crowd, cluster: Cluster, rng: random.Random) -> int:
    """Returns how many Pods the largest namespace has replaced."""
    front_end = cluster.writer
    if step.patches:
        nuisances.create_large_objects(front_end, step.patches)
    for number in range(max(step.namespaces, 1)):
        create_namespace(front_end, f"ci-{number}")
    post(front_end, create_owner(1, "ci-0"))

    heap_room = gauge(front_end, "kuorum_heap_budget_bytes") - gauge(front_end, "kuorum_heap_bytes")
    # A large Pod takes a quarter more than its JSON, and the history of changes needs room too.
    shop = Shop(front_end, step, min(heap_room / 1.5, 0.75 * (step.quota_bytes or heap_room)))

    stopped = threading.Event()
    numbers = count()
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(2))
        stack.callback(stopped.set)
        churn = pool.submit(shop.churn, rng, stopped)
        if step.leaks_watches:
            nuisances.leak_watches(front_end, stack)

        run_away(front_end, step, numbers)
        if step.patches:
            # The runaway goes on meanwhile, so that the requests of both meet a full front-end.
            patches = pool.submit(nuisances.patch_at_once, front_end, step.patches)
            run_away(front_end, step, numbers)
            patches.result()
        check_shrinking(front_end, "ci-0")
        stopped.set()
        churn.result()

    if any("NOSPACE" in server.log.read_text(errors="replace") for server in cluster.servers):
        raise Failure("the store has raised NOSPACE")
    return shop.rounds
