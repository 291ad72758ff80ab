"""The writes of a large cluster's kubelets. Each goes to another object, so no cache of the store has it."""

import json
import random
from collections.abc import Sequence
from contextlib import ExitStack, closing
from http import HTTPStatus

from aging.client import Client, RequestFailed
from aging.kubelet import LEASES, now
from connection import Connection, Request
from servers import OwnServer

from large.population import PODS_PER_NODE, node_name

IN_FLIGHT = 128
PATCH = "application/strategic-merge-patch+json"


def patch(path: str, content: object) -> Request:
    return Request("PATCH", f"{path}?fieldManager=kubelet", json.dumps(content).encode(), PATCH)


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
    with closing(Client(server)) as client:
        for node in choice.sample(range(nodes), count // PODS_PER_NODE):
            for pod in client.get(f"/api/v1/pods?fieldSelector=spec.nodeName={node_name(node)}")["items"]:
                path = "/api/v1/namespaces/{namespace}/pods/{name}/status".format_map(pod["metadata"])
                requests.append(patch(path, unready))

    choice.shuffle(requests)
    return requests


def send(server: OwnServer, requests: Sequence[Request]) -> None:
    with ExitStack() as stack:
        connections = [stack.enter_context(closing(Connection(server.url, server.tls))) for _ in range(IN_FLIGHT)]
        for number in range(len(requests) + IN_FLIGHT):
            connection = connections[number % IN_FLIGHT]
            if number >= IN_FLIGHT and (response := connection.receive()).status != HTTPStatus.OK:
                raise RequestFailed(f"{requests[number - IN_FLIGHT].path}: {response}")
            if number < len(requests):
                connection.send(requests[number])
