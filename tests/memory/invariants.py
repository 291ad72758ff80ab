"""What must hold for the clients that have done nothing wrong."""

from http import HTTPStatus

from ..support.testbed import Request
from .failure import Failure
from .kinds import CORE, LEASES, PODS
from .reads import require, with_retries
from .servers import TENANT, FrontEnd

BYSTANDER = "bystander"


def check_bystander(front_end: FrontEnd, culprit_plural: str = "") -> None:
    """Another namespace creates a Pod, a Lease changes hands, and a Node joins, unless Nodes are what has run away."""
    name = {"metadata": {"name": BYSTANDER}}
    pod = name | {"spec": {"containers": [{"name": "main", "image": "registry.example/main:1.0"}]}}
    objects = [(PODS.path(BYSTANDER), pod), (LEASES.path(BYSTANDER), name)]
    if culprit_plural != "nodes":
        objects.append((f"{CORE}/nodes", name))

    election = {"spec": {"holderIdentity": "another"}}
    requests = [Request("POST", path, content) for path, content in objects]
    requests.append(Request("PATCH", f"{LEASES.path(BYSTANDER)}/{BYSTANDER}", election))
    requests += [Request("DELETE", f"{path}/{BYSTANDER}") for path, _ in objects]
    with front_end.client() as client:
        for request in requests:
            require(request, with_retries(client, request.with_token(TENANT)), (HTTPStatus.OK, HTTPStatus.CREATED))


def check_whole_or_closed(front_end: FrontEnd) -> None:
    """A front-end that has been closed before and after a request must have sent its client away."""
    if not front_end.is_closed():
        return

    response = front_end.exchange(Request("GET", PODS.path(BYSTANDER)).with_token(TENANT))
    is_ready = front_end.passes("/readyz")
    if front_end.is_closed() and (response.status != HTTPStatus.TOO_MANY_REQUESTS or is_ready):
        raise Failure(f"{front_end.name} is closed, but {'is ready' if is_ready else f'responds with {response}'}")
