"""The writes of a large cluster's kubelets. Each goes to another object, so no cache of the store has it."""

import random
from collections.abc import Sequence

from servers import OwnServer
from testbed import STRATEGIC_PATCH, Bulk, Request, RequestFailed, retries
from testbed.kubelet import LEASES, now

from large.population import PODS_PER_NODE, node_name

IN_FLIGHT = 128


def patch(path: str, content: object) -> Request:
    return Request("PATCH", f"{path}?fieldManager=kubelet", content, STRATEGIC_PATCH)


def lease_renewals(nodes: int, count: int) -> list[Request]:
    """The nodes take turns, in an order of their own."""
    order = random.Random(0).sample(range(nodes), nodes)
    return [
        patch(f"{LEASES}/{node_name(order[turn % nodes])}", {"spec": {"renewTime": now(f".{turn % 10**6:06}")}})
        for turn in range(count)
    ]


def status_patches(server: OwnServer, nodes: int, count: int) -> list[Request]:
    """Makes Pods unready, each once."""
    choice = random.Random(0)
    unready = {"status": {"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": now()}]}}

    requests = []
    with server.new_client(retries.until_available) as client:
        for node in choice.sample(range(nodes), count // PODS_PER_NODE):
            for pod in client.get(f"/api/v1/pods?fieldSelector=spec.nodeName={node_name(node)}")["items"]:
                path = "/api/v1/namespaces/{namespace}/pods/{name}/status".format_map(pod["metadata"])
                requests.append(patch(path, unready))

    choice.shuffle(requests)
    return requests


def send(server: OwnServer, requests: Sequence[Request]) -> None:
    with Bulk(server.client, IN_FLIGHT) as bulk:
        for request, response in bulk.send_all(requests):
            if not response.ok:
                raise RequestFailed(request, response)
