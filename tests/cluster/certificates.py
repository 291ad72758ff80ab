"""The steps that renew all of kubeadm's certificates, and revoke one of a user."""

from . import manual
from .machines import NODES, Node
from .shell import eventually, expect, run

# The certificate that a node serves on each port.
SERVED = {6443: "apiserver.crt", 2379: "etcd/server.crt", 2380: "etcd/peer.crt"}


def renew() -> None:
    for node in NODES:
        containers = _server_containers(node)
        node.run(manual.command("Certificates", "kubeadm certs renew"))
        for port in SERVED:
            eventually(_expect_current_certificate, node, port)
        expect(_server_containers(node) == containers, f"a server of {node.name} has restarted")


def revoke() -> None:
    first = NODES[0]
    first.run("kubeadm kubeconfig user --client-name jane --config kubeadm.yaml >jane.kubeconfig")
    for node in NODES:
        _expect_response_to_jane(node, "APIVersions")

    first.run(manual.command("Certificates", "kuorum pki revoke"))
    for node in NODES[1:]:
        run(manual.command("Certificates", "ssh root@cp-1").replace("cp-2", node.name))

    for node in NODES:
        node.run("\n".join(manual.commands("Restarting a static pod")))
        eventually(_expect_response_to_jane, node, "You must be logged in")
        eventually(run, f"kubectl --server https://{node.address}:6443 get --raw /readyz")


def _server_containers(node: Node) -> str:
    return node.run(
        """ctr -n k8s.io containers list --quiet 'labels."io.kubernetes.container.name"~="etcd|apiserver"'"""
    )


def _expect_current_certificate(node: Node, port: int) -> None:
    # A member shows its certificate before it refuses a client that has none.
    served = node.run(f"openssl s_client -connect {node.address}:{port} || true")
    current = node.run(f"cat /etc/kubernetes/pki/{SERVED[port]}")
    expect(current in served, f"{node.name} does not serve the renewed {SERVED[port]}")


def _expect_response_to_jane(node: Node, text: str) -> None:
    kubectl = f"kubectl --kubeconfig jane.kubeconfig --server https://{node.address}:6443"
    response = NODES[0].run(f"{kubectl} get --raw /api 2>&1 || true")
    expect(text in response, f"{node.name} responds to jane with: {response}")
