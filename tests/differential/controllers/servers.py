"""Starts both sides with their controllers and fixtures."""

from dataclasses import dataclass

from ...support.testbed import KuorumStack
from ..launch import Launcher
from ..server import Server
from ..suites._webhook import Webhook
from . import fixtures

# The built-in controllers that a family covers.
CONTROLLERS = [
    "clusterrole-aggregation-controller",
    "garbage-collector-controller",
    "namespace-controller",
    "persistentvolume-protection-controller",
    "persistentvolumeclaim-protection-controller",
    "pod-garbage-collector-controller",
    "resourcequota-controller",
    "root-ca-certificate-publisher-controller",
    "service-cidr-controller",
    "serviceaccount-controller",
    "serviceaccount-token-controller",
    "ttl-after-finished-controller",
    "validatingadmissionpolicy-status-controller",
    "volumeattributesclass-protection-controller",
]


@dataclass(frozen=True)
class Programs:
    kube_apiserver: str
    kube_controller_manager: str
    etcd: str
    kuorum: str


@dataclass(frozen=True)
class Servers:
    reference: Server
    candidate: Server
    candidate_processes: KuorumStack


def start(launcher: Launcher, programs: Programs, selection: str) -> Servers:
    """`selection` is kuorum's `--controllers`."""
    webhooks = fixtures.webhook_configuration(Webhook())

    reference = launcher.start_reference(programs.kube_apiserver, programs.etcd)
    # kube-controller-manager would take 30 s to discover kinds that are defined after its start.
    fixtures.install(reference, webhooks)
    launcher.start_controller_manager(programs.kube_controller_manager, reference, CONTROLLERS)

    processes, candidate = launcher.start_candidate_cluster(programs.kuorum, reference, selection)
    fixtures.install(candidate, webhooks)

    fixtures.wait_for_controllers(reference)
    fixtures.wait_for_controllers(candidate)
    return Servers(reference, candidate, processes)
