"""The Pod collector: Pods that no kubelet will ever finish. A held Pod shows the status that the collector gives it."""

from random import Random

from ..history import History, Object

# Upstream's pass runs every 20 s. A Node counts as missing in the first pass after a quarantine of 40 s.
PASS_SECONDS = 20
MISSING_NODE_SECONDS = 60
OUT_OF_SERVICE = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}


def terminating(history: History, random: Random) -> None:
    random.choice([_on_missing_node, _on_failed_node, _on_failed_node, _unscheduled])(history, random)
    history.release_all()


def orphaned(history: History, random: Random) -> None:
    """Nobody deletes the Pods. The Node may return within its quarantine."""
    node = history.new("Node")
    _create_pods(history, random, node)
    if random.random() < 0.3:
        history.step(node.delete())
        history.step(node.create(), timer_seconds=MISSING_NODE_SECONDS)
    else:
        history.step(node.delete(), timer_seconds=MISSING_NODE_SECONDS)
    history.release_all()


def _on_missing_node(history: History, random: Random) -> None:
    history.variant = "missing-node"
    node = history.new("Node")
    pods = _create_pods(history, random, node)
    history.step(*(pod.delete() for pod in pods), node.delete(), timer_seconds=MISSING_NODE_SECONDS)


def _on_failed_node(history: History, random: Random) -> None:
    history.variant = "failed-node"
    node = history.new("Node")
    pods = _create_pods(history, random, node)
    history.step(
        *(pod.delete() for pod in pods[1:]),
        node.set_status(conditions=[{"type": "Ready", "status": random.choice(["True", "False", "Unknown"])}]),
        node.patch(spec={"taints": [OUT_OF_SERVICE] if random.random() < 0.8 else []}),
        timer_seconds=PASS_SECONDS,
    )


def _unscheduled(history: History, random: Random) -> None:
    history.variant = "unscheduled"
    pods = _create_pods(history, random, None)
    history.step(*(pod.delete() for pod in pods[1:]), timer_seconds=PASS_SECONDS)


def _create_pods(history: History, random: Random, node: Object | None) -> list[Object]:
    pods = [history.new("Pod", held=random.random() < 0.5) for _ in range(3)]
    spec = {"nodeName": node.name} if node else {}
    requests = [node.create()] if node else []
    for pod in pods:
        requests.append(pod.create(metadata={"labels": {"compare-status": "true"}}, spec=spec))
        requests.append(pod.set_status(phase=random.choice(["Pending", "Running", "Running", "Succeeded"])))
    history.step(*requests)
    return pods
