"""The workload that runs through all steps, and the proof that a step has done no harm to it or to any object."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from . import images
from .shell import eventually, expect, get, render, run

KUBECTL = "kubectl --namespace shop"


def deploy() -> None:
    run("kubectl create namespace shop")
    run(
        'openssl req -x509 -newkey rsa:2048 -nodes -keyout "$OUT/webhook.key" -out "$OUT/webhook.crt" '
        "-subj /CN=webhook -addext subjectAltName=DNS:webhook.shop.svc"
    )
    run(f'{KUBECTL} create secret tls webhook --key "$OUT/webhook.key" --cert "$OUT/webhook.crt"')
    run(f"{KUBECTL} create configmap programs --from-file tests/cluster/pods")

    ca_bundle = run('base64 --wrap 0 "$OUT/webhook.crt"')
    run(f"{KUBECTL} apply --server-side -f -", render("manifests/shop.yaml", image=images.NODE, ca_bundle=ca_bundle))
    wait_for_orders()


def wait_for_orders() -> None:
    """A new Order shows that DNS, the `kubernetes` Service, the pod's token, the webhook and the store all work."""
    count = len(eventually(_acknowledged_orders))
    eventually(lambda: expect(len(_acknowledged_orders()) >= count + 3, "the workload cannot create Orders"))


@contextmanager
def unharmed() -> Iterator[None]:
    """Fails if the block loses an object or an acknowledged write, changes the workload, or restarts its containers."""
    before = _lasting_objects()
    yield
    wait_for_orders()

    acknowledged = _acknowledged_orders()
    after = _lasting_objects()
    lost = [_describe(item) for uid, item in before.items() if uid not in after]
    expect(not lost, f"objects are lost: {lost}")

    orders = [item for item in after.values() if item["kind"] == "Order"]
    missing = acknowledged - {order["metadata"]["name"] for order in orders}
    expect(not missing, f"acknowledged Orders are lost: {missing}")
    expect(all(order["approved"] for order in orders), "an Order has bypassed the webhook")

    for uid, item in before.items():
        if item["metadata"].get("namespace") == "shop":
            _expect_unchanged(item, after[uid])
    print(f"  {len(before)} objects and {len(acknowledged)} acknowledged writes are kept", flush=True)


def _acknowledged_orders() -> set[str]:
    return set(re.findall(r"^created (\S+)$", run(f"{KUBECTL} logs deployment/shop -c customer"), flags=re.MULTILINE))


def _lasting_objects() -> dict[str, Any]:
    """Returns the objects of every resource by UID, except those that Kubernetes itself replaces or expires."""
    resources = set(run("kubectl api-resources --verbs list,watch --output name").split())
    resources -= {"events", "events.events.k8s.io", "certificatesigningrequests.certificates.k8s.io"}
    items = get(f"--all-namespaces {','.join(sorted(resources))}")
    return {item["metadata"]["uid"]: item for item in items if not _belongs_to_a_process(item["metadata"])}


def _belongs_to_a_process(metadata: Any) -> bool:
    is_mirror_pod = "kubernetes.io/config.mirror" in metadata.get("annotations", {})
    is_identity_lease = "apiserver.kubernetes.io/identity" in metadata.get("labels", {})
    return is_mirror_pod or is_identity_lease


def _expect_unchanged(old: Any, new: Any) -> None:
    expect(_container_ids(old) == _container_ids(new), f"a container of {_describe(old)} has restarted")
    for field in (old.keys() | new.keys()) - {"metadata", "status"}:
        change = f"from\n{old.get(field)} to\n{new.get(field)}"
        expect(old.get(field) == new.get(field), f"{field} of {_describe(old)} has changed {change}")


def _container_ids(item: Any) -> list[str]:
    return [status["containerID"] for status in item.get("status", {}).get("containerStatuses", [])]


def _describe(item: Any) -> str:
    return f"{item['kind']} {item['metadata'].get('namespace', '')}/{item['metadata']['name']}"
