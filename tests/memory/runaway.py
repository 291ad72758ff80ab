"""One client fills the memory, is refused before anybody else, and deletes all that was accepted."""

import json
from collections.abc import Callable
from http import HTTPStatus

from ..support.testbed import Request, until
from .failure import TIMEOUT_SECONDS, Failure
from .invariants import check_bystander
from .kinds import CORE, EVENTS, NAMESPACES, SERVICE_ACCOUNTS, Content
from .pods import create_owner
from .population import Population, Requests
from .reads import require
from .servers import TENANT, FrontEnd
from .steps import Removal, Runaway
from .writes import Write, Writer

NAMESPACE = "runaway"
# The collectors get a second for so many objects, beyond the usual timeout.
COLLECTED_PER_SECOND = 100
METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


class Accepted:
    """Only the numbers of the objects, because controllers change some kinds."""

    def __init__(self, population: Population) -> None:
        self.population = population
        self.numbers: set[int] = set()
        self.json_bytes = 0

    def put(self, number: int, content: bytes) -> None:
        if number not in self.numbers:
            self.numbers.add(number)
            self.json_bytes += len(content)

    def remove(self, number: int) -> None:
        """An object can outlast its deletion."""


def post(front_end: FrontEnd, request: Request) -> Content:
    content: Content = json.loads(require(request, front_end.exchange(request), [HTTPStatus.CREATED]))
    return content


def create_namespace(front_end: FrontEnd, name: str) -> None:
    post(front_end, Request("POST", NAMESPACES.path(), {"metadata": {"name": name}}))
    # A controller may have been faster.
    account = Request("POST", SERVICE_ACCOUNTS.path(name), {"metadata": {"name": "default"}})
    require(account, front_end.exchange(account), (HTTPStatus.CREATED, HTTPStatus.CONFLICT))


def play(step: Runaway, writer: Writer, restart: Callable[[], None]) -> Accepted:
    front_end = writer.front_end
    create_namespace(front_end, NAMESPACE)
    owners = [post(front_end, create_owner(0, NAMESPACE))] if step.population.owners else []
    requests = Requests(step.population, owners, NAMESPACE)

    accepted = Accepted(step.population)
    writes = (Write(number, requests.create(number)) for number in range(step.count_max))
    # A runaway does not stop at its first refusal.
    if not writer.offer(accepted, writes, refusals_max=300):
        check_refusal(writer, step.population)
    check_bystander(front_end, step.population.kind.plural)
    if step.restarts:
        restart()

    if step.removal != Removal.NONE:
        remove(step, writer, requests, accepted)
    return accepted


def check_refusal(writer: Writer, population: Population) -> None:
    kind = population.kind
    culprit = NAMESPACE if kind.is_namespaced else kind.plural
    if kind == EVENTS or f'\\"{culprit}' not in writer.last_refusal:
        raise Failure(f"a refusal does not blame {culprit}: {writer.last_refusal}")
    if f'name="{culprit}' not in writer.front_end.metrics():
        raise Failure(f"no metric names {culprit}")


def remove(step: Runaway, writer: Writer, requests: Requests, accepted: Accepted) -> None:
    front_end = writer.front_end
    numbers = sorted(accepted.numbers)
    timeout = TIMEOUT_SECONDS + len(numbers) // COLLECTED_PER_SECOND

    if step.removal == Removal.SINGLY:
        # In no order, so that no page of the heap becomes free early.
        scattered = sorted(numbers, key=lambda number: number * 7919 % 10_007)
        writer.insist(accepted, (Write(number, requests.delete(number)) for number in scattered))
    else:
        request = deletion(step.removal).with_token(TENANT)
        require(request, front_end.exchange(request))

    if step.population.has_finalizer:
        # All objects are marked before the first one goes, which is when a deletion takes the most.
        for number in (numbers[0], max(numbers, key=requests.path_of)):
            wait_until_terminating(front_end, requests.get(number), timeout)
        writer.insist(accepted, (Write(number, requests.remove_finalizer(number)) for number in numbers))

    page = Request("GET", f"{requests.path}?limit=1&labelSelector=slice", accept=METADATA)
    until(
        "all objects are gone",
        lambda: (response := front_end.exchange(page)).status == HTTPStatus.OK and b'"slice"' not in response.body,
        timeout,
        interval=0.5,
    )
    if step.removal != Removal.NAMESPACE:
        check_resumption(step, writer, requests)


def wait_until_terminating(front_end: FrontEnd, get: Request, timeout: int) -> None:
    until(
        f"{get.path} is terminating",
        lambda: b'"deletionTimestamp"' in front_end.exchange(get).body,
        timeout,
        interval=0.5,
    )


def deletion(removal: Removal) -> Request:
    if removal == Removal.NAMESPACE:
        return Request("DELETE", f"{CORE}/namespaces/{NAMESPACE}")
    policy = "Foreground" if removal == Removal.OWNER_IN_FOREGROUND else "Background"
    return Request("DELETE", f"{create_owner(0, NAMESPACE).path}/owner-0?propagationPolicy={policy}")


def check_resumption(step: Runaway, writer: Writer, requests: Requests) -> None:
    again = [Write(step.count_max, requests.create(step.count_max))]
    until(
        "the runaway's writes are accepted again",
        lambda: writer.offer(Accepted(step.population), again, refusals_max=1),
        TIMEOUT_SECONDS,
        interval=1,
        details=lambda: writer.last_refusal,
    )
