"""The steps that create the control plane, move it, extend it and damage it."""

import base64
import json
import os
import re
import textwrap
from collections.abc import Sequence
from pathlib import Path

from . import images, machines, manual, workload
from .machines import NODES, Node
from .shell import eventually, expect, render, run

FIRST = NODES[0]
ENCRYPTION = "/etc/kubernetes/pki/encryption.yaml"
ETCDCTL_ENVIRONMENT = (
    "export ETCDCTL_CACERT=/etc/kubernetes/pki/etcd/ca.crt ETCDCTL_CERT=/etc/kubernetes/pki/etcd/healthcheck-client.crt "
    "ETCDCTL_KEY=/etc/kubernetes/pki/etcd/healthcheck-client.key"
)
# This check looks for the kernel's configuration, which a container lacks.
IN_A_CONTAINER = "--ignore-preflight-errors SystemVerification"


def init() -> None:
    """Creates a cluster of one node on kube-apiserver and etcd, and starts the workload."""
    machines.create_network()
    machines.create_balancer()
    FIRST.create()

    configuration = render(
        "manifests/kubeadm.yaml",
        kubernetes_version=FIRST.kubernetes_version(),
        etcd_version=FIRST.etcd_version(),
        endpoint=f"{machines.BALANCER}:6443",
        pod_subnet=machines.POD_SUBNET,
    )
    FIRST.write("kubeadm.yaml", configuration)
    FIRST.write(ENCRYPTION, render("manifests/encryption.yaml", key=base64.b64encode(os.urandom(32)).decode()))
    FIRST.run(f"{manual.command('A new cluster', 'kubeadm init')} {IN_A_CONTAINER}")
    run(f'ssh {FIRST.name} cat /etc/kubernetes/admin.conf | install -m 0600 /dev/stdin "$KUBECONFIG"')

    run("kubectl apply --server-side --force-conflicts -f tests/cluster/manifests/addons.yaml")
    run("kubectl --namespace kube-system delete pods --selector k8s-app=kube-dns")
    _allow_pods(FIRST)
    workload.deploy()
    _expect_servers([FIRST], kuorum=False)
    _expect_ciphertext_in_etcd()


def move_in() -> None:
    _install_kuorum(FIRST)
    for start in "etcdctl snapshot save", "kuorum check /etc/kubernetes":
        command = manual.command("Would the cluster work?", start, page="operations/migration.md")
        _report(FIRST.run(f"{ETCDCTL_ENVIRONMENT}; {command}"))

    for command in manual.commands("Moving a running cluster"):
        _report(run(command.replace("cp-1 cp-2 cp-3", FIRST.name)))
    _expect_servers([FIRST], kuorum=True)


def join() -> None:
    key = FIRST.run("kubeadm init phase upload-certs --upload-certs --config kubeadm.yaml").split()[-1]
    credentials = FIRST.run("kubeadm token create --print-join-command").removeprefix("kubeadm join ")
    arguments = f"{credentials} --certificate-key {key} {IN_A_CONTAINER}"

    for node in NODES[1:]:
        node.create()
        _install_kuorum(node)
        node.write(ENCRYPTION, FIRST.run(f"cat {ENCRYPTION}"))
        node.run(manual.command("A new cluster", "cp "))
        node.run(manual.command("A new cluster", "kubeadm join").replace("…", arguments))
        _allow_pods(node)

    _expect_servers(NODES, kuorum=True)
    status = _ctl("status --cluster")
    expect(all(node.address in status for node in NODES), f"the store lacks a member:\n{status}")


def upgrade(programs: Path) -> None:
    """Upgrades every node to the release of `programs`, whose scheduler and kubelets must then run a Pod."""
    images.build_upgrade(programs)
    nodes = [node for node in NODES if node.name in run("kubectl get nodes --output name")]
    for node in nodes:
        node.install_next_release()
        version = node.kubernetes_version()
        command = manual.command("Upgrades", "kubeadm upgrade " + ("apply" if node == FIRST else "node"))
        command = re.sub(r"v1[.\d]+", f"{version} --yes", command)
        # The check CreateJob runs `pause -v`, which that image's stand-in lacks.
        node.run(f"{command} {IN_A_CONTAINER},CreateJob")
        # The node's init system starts the new kubelet.
        node.run('kill "$(pidof kubelet)"')
        eventually(run, f"kubectl wait node/{node.name} --for jsonpath=.status.nodeInfo.kubeletVersion={version}")

    _expect_servers(nodes, kuorum=True)
    served = json.loads(run("kubectl get --raw /version"))
    expect(served["minor"] == version.split(".")[1], f"the cluster serves {served} after the upgrade to {version}")
    run(f"kubectl create job scheduled --image {images.NODE} -- true")
    eventually(run, "kubectl wait job/scheduled --for condition=Complete")
    run("kubectl delete job/scheduled --cascade=foreground")


def kill_node() -> None:
    """Kills the node of the store's leader, and starts it again once the cluster has carried on without it."""
    victim = NODES[-1]
    _ctl(f"move-leader {victim.name}")
    run(f"docker kill {victim.container}")
    workload.wait_for_orders()
    eventually(run, f"kubectl wait node/{victim.name} --for condition=Ready=Unknown")

    run(f"docker start {victim.container}")
    _expect_servers(NODES, kuorum=True)
    eventually(_ctl, "health --cluster")
    _ctl("hashkv --cluster")


def move_back() -> None:
    # The step `revoke` has left a list.
    _report(run(manual.command("Moving back", "deploy/kubeadm/move to-etcd") + " --accept-revoked"))
    _expect_servers(NODES, kuorum=False)
    _expect_ciphertext_in_etcd()


def expect_no_problem() -> None:
    """Waits for a healthy verdict, because a step may just have restarted a server."""

    def check() -> None:
        problems = json.loads(_ctl("--write-out json top"))["problems"]
        expect(not problems, f"`kuorum ctl top` reports {problems}")

    eventually(check)


def _report(output: str) -> None:
    print(textwrap.indent(output, "  | "), flush=True)


def _install_kuorum(node: Node) -> None:
    node.run("dpkg --install /artifacts/kuorum_*.deb")
    run(manual.command("The image", "docker save").replace("cp-1", node.name))


def _allow_pods(node: Node) -> None:
    run(f"kubectl taint node {node.name} node-role.kubernetes.io/control-plane-")


def _ctl(arguments: str) -> str:
    return FIRST.run("\n".join(manual.commands("Operation")).replace("status --cluster", arguments))


def _expect_servers(nodes: Sequence[Node], *, kuorum: bool) -> None:
    """Waits for the nodes and the system's pods, and checks which API server runs on each node."""
    for node in nodes:
        request = f"kubectl --server https://{node.address}:6443 get --raw"
        eventually(run, f"{request} /readyz")
        version = json.loads(run(f"{request} /version"))["gitVersion"]
        expect(("kuorum" in version) == kuorum, f"{node.name} runs {version}")
    eventually(run, "kubectl --namespace kube-system wait nodes,pods --all --for condition=Ready --timeout 0")


def _expect_ciphertext_in_etcd() -> None:
    FIRST.run(f"{ETCDCTL_ENVIRONMENT}; etcdctl get /registry/secrets/shop/webhook | grep -ac ^k8s:enc:aesgcm:v1:first:")
