"""The load, in equal cycles. A cycle waits for its Pods, so a slow machine lowers the rate and builds no backlog."""

import json
import time
from itertools import count
from pathlib import Path
from typing import Any

from testbed import STRATEGIC_PATCH, Request, retries, until_none

from aging import churn
from aging.control_plane import ControlPlane

POD_SPEC = json.loads((Path(__file__).parents[1] / "manifests/pod.json").read_text())["spec"]
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{churn.APPS}/deployments"
APPLICATIONS = [f"web-{number}" for number in range(10)]
REPLICAS = 4
JOBS_PER_ROLLOUT = 6
PODS_PER_CYCLE = len(APPLICATIONS) * (REPLICAS + JOBS_PER_ROLLOUT)
FINISH_SECONDS = 600


def is_rolled_out(deployment: Any) -> bool:
    status = deployment["status"]
    if status.get("observedGeneration") != deployment["metadata"]["generation"]:
        return False
    return all(status.get(field) == REPLICAS for field in ("replicas", "updatedReplicas", "availableReplicas"))


class Workload:
    def __init__(self, plane: ControlPlane, pods_per_second: float, events_per_pod: int) -> None:
        self.client = plane.server.new_client(retries.until_effective)
        self.pods_per_second = pods_per_second
        self.numbers = count()
        self.next_due = 0.0

        self.nodes = churn.Nodes(plane, self.client, events_per_pod)
        self.namespaces = churn.Namespaces(plane, self.client)
        self.populations = [
            self.nodes,
            self.namespaces,
            churn.CustomKinds(plane, self.client),
            churn.Webhooks(plane, self.client),
            churn.Users(plane, self.client),
            churn.HelmReleases(plane, self.client),
        ]

    def close(self) -> None:
        for kubelet in self.nodes.kubelets.values():
            kubelet.stop()
        self.client.close()

    def pods_so_far(self) -> int:
        return self.nodes.started_pods.value

    def populate(self) -> None:
        churn.create_namespace(self.client, churn.APPS)
        for population in self.populations:
            population.fill()

        for application in APPLICATIONS:
            self.deploy(application)
        self.wait_until_finished()

    def run_cycle(self) -> None:
        for population in self.populations:
            population.replace_oldest()
        for kubelet in self.nodes.kubelets.values():
            kubelet.renew_lease()

        for application in APPLICATIONS:
            self.pace(REPLICAS)
            self.roll_out(application)
            for _ in range(JOBS_PER_ROLLOUT):
                self.pace(1)
                self.start_job()
        self.wait_until_finished()

    def pace(self, pods: int) -> None:
        time.sleep(max(0, self.next_due - time.monotonic()))
        self.next_due = time.monotonic() + pods / self.pods_per_second

    def deploy(self, name: str) -> None:
        labels = {"app": name}
        deployment = {
            "replicas": REPLICAS,
            "revisionHistoryLimit": 1,
            "strategy": {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}},
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": POD_SPEC},
        }
        self.client.create(DEPLOYMENTS, {"metadata": {"name": name}, "spec": deployment})

        service = {"selector": labels, "ports": [{"port": 8080}]}
        self.client.create(f"{churn.NAMESPACES}/{churn.APPS}/services", {"metadata": {"name": name}, "spec": service})

    def roll_out(self, name: str) -> None:
        template = {"metadata": {"labels": {"version": str(next(self.numbers))}}}
        self.client.require(
            Request("PATCH", f"{DEPLOYMENTS}/{name}", {"spec": {"template": template}}, STRATEGIC_PATCH)
        )

    def start_job(self) -> None:
        name = f"job-{next(self.numbers)}"
        template = {"metadata": {"labels": {"app": name}}, "spec": POD_SPEC | {"restartPolicy": "Never"}}
        job = {"metadata": {"name": name}, "spec": {"ttlSecondsAfterFinished": 0, "template": template}}

        # The newest namespace may still lack its ServiceAccount and the status of its quota.
        namespace = self.namespaces.names[0]
        self.client.create(f"/apis/batch/v1/namespaces/{namespace}/jobs", job)

    def unfinished(self) -> list[Any]:
        jobs = self.client.get("/apis/batch/v1/jobs?limit=1")["items"]
        return jobs or [each for each in self.client.get(DEPLOYMENTS)["items"] if not is_rolled_out(each)]

    def wait_until_finished(self) -> None:
        def statuses() -> list[str]:
            return [f"{each['metadata']['name']}: {each['status']}" for each in self.unfinished()]

        until_none("the Jobs and rollouts have finished", statuses, FINISH_SECONDS, interval=1)
