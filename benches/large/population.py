"""The objects of a large cluster, as copies of the templates.

A quarter of the Pods belong to one Job, a quarter to a Job each, and half to ReplicaSets. For ten Pods, there is a node
and a namespace.
"""

import base64
import random
import time
from collections.abc import Iterator
from ipaddress import IPv4Address
from itertools import count
from typing import NamedTuple

from testbed.kubelet import LEASES

from large.templates import REPLICAS, Template, Templates, Workload

PODS_PER_NODE = 10
# Divides the shares of all workloads evenly.
PODS_STEP = 100
LARGEST_NAMESPACE = "team-0"
POD_NETWORK, NODE_NETWORK = IPv4Address("10.0.0.0"), IPv4Address("172.16.0.0")
ADDRESSES_PER_NODE = 16
AGE_SECONDS_MAX = 86_400

Fields = dict[str, str]


class Object(NamedTuple):
    plural: str
    json: str


def scattered(number: int) -> str:
    """Returns a suffix that looks generated. The factor is odd, so 16 million numbers have different ones."""
    return f"{number * 0x9E3779B1 % 16**6:06x}"


def node_name(number: int) -> str:
    return f"node-{number:06}"


def large_job_pods(pods: int) -> int:
    return pods // 4


# Two objects that exist at every size, and outlive the largest namespace.
FIRST_LEASE = f"{LEASES}/{node_name(0)}"
FIRST_POD = f"/api/v1/namespaces/team-1/pods/web-{scattered(0)}-{scattered(0)}"


class Population:
    def __init__(self, templates: Templates, pods: int) -> None:
        self.templates = templates
        self.pods = pods
        self.nodes = self.namespaces = pods // PODS_PER_NODE
        self.random = random.Random(0)
        self.pod_numbers = count()
        self.owner_numbers = count()

        ages = range(AGE_SECONDS_MAX)
        self.times = [time.strftime("%FT%T", time.gmtime(time.time() - age)) for age in ages]

    def __iter__(self) -> Iterator[Object]:
        yield self.copy(self.templates.definition, {"uid": self.uid()})
        for number in range(self.nodes):
            yield from self.node(number)
        for number in range(self.namespaces):
            yield from self.namespace(f"team-{number}")

        for number in range(self.pods // 2 // REPLICAS):
            yield from self.workload(self.templates.replica_set, self.small_namespace(number), REPLICAS)
        for number in range(self.pods // 4):
            yield from self.workload(self.templates.small_job, self.small_namespace(number), 1)
        yield from self.workload(self.templates.large_job, LARGEST_NAMESPACE, large_job_pods(self.pods))

    def small_namespace(self, turn: int) -> str:
        return f"team-{1 + turn % (self.namespaces - 1)}"

    def node(self, number: int) -> Iterator[Object]:
        node, lease = self.templates.node
        uid = self.uid()
        fields = self.place(number) | {"machine": self.hex(16), "podcidr": f"{self.pod_address(number, 0)}/28"}
        yield self.copy(node, fields | {"uid": uid})
        yield self.copy(lease, fields | {"uid": self.uid(), "owneruid": uid})

    def namespace(self, name: str) -> Iterator[Object]:
        fields = {"namespace": name, "password": base64.b64encode(self.random.randbytes(192)).decode()}
        for template in self.templates.namespace:
            yield self.copy(template, fields | {"uid": self.uid()})

    def workload(self, workload: Workload, namespace: str, pods: int) -> Iterator[Object]:
        uid = self.uid()
        shared = {"namespace": namespace, "version": scattered(next(self.owner_numbers)), "digest": self.hex(32)}
        yield self.copy(workload.owner, shared | {"uid": uid})
        for _ in range(pods):
            yield self.copy(workload.pod, shared | self.next_pod() | {"owneruid": uid})

    def next_pod(self) -> Fields:
        """Pods go to the nodes in turns."""
        number = next(self.pod_numbers)
        turn, node = divmod(number, self.nodes)
        return self.place(node) | {
            "uid": self.uid(),
            "suffix": scattered(number),
            "podip": self.pod_address(node, 2 + turn),
            "token": self.hex(3)[:5],
            "appid": self.hex(32),
            "proxyid": self.hex(32),
        }

    def place(self, node: int) -> Fields:
        return {"node": node_name(node), "zone": f"zone-{node % 3}", "hostip": str(NODE_NETWORK + node)}

    def pod_address(self, node: int, host: int) -> str:
        return str(POD_NETWORK + (node * ADDRESSES_PER_NODE + host))

    def copy(self, template: Template, fields: Fields) -> Object:
        return Object(template.plural, template.text % (fields | {"time": self.random.choice(self.times)}))

    def hex(self, length_bytes: int) -> str:
        return self.random.randbytes(length_bytes).hex()

    def uid(self) -> str:
        digits = self.hex(15)
        return f"{digits[:8]}-{digits[8:12]}-4{digits[12:15]}-8{digits[15:18]}-{digits[18:]}"
