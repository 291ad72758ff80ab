"""The cluster's machines: three nodes and a load balancer, as containers on a network without a way out."""

from contextlib import suppress
from dataclasses import dataclass
from shlex import quote

from . import images
from .shell import ROOT, Failure, eventually, render, run

# The name of the network, and the label and prefix of the containers. bin/ssh knows it too.
CLUSTER = "kuorum-cluster"
# It includes the pods, because Docker drops other addresses on an internal network.
SUBNET = "10.213.0.0/16"
POD_SUBNET = "10.213.128.0/17"
GATEWAY = "10.213.0.1"
BALANCER = "10.213.0.10"
# What a kubelet, containerd and privileged pods need. `--privileged` fails where Docker itself lacks any capability.
PRIVILEGES = (
    "--cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE --cap-add DAC_READ_SEARCH "
    "--device-cgroup-rule 'a *:* rwm' "
    "--security-opt seccomp=unconfined --security-opt apparmor=unconfined --security-opt systempaths=unconfined"
)


@dataclass(frozen=True)
class Node:
    name: str
    address: str
    pod_subnet: str

    @property
    def container(self) -> str:
        return f"{CLUSTER}-{self.name}"

    def run(self, script: str, stdin: str = "") -> str:
        return run(f"docker exec --interactive {self.container} bash -euo pipefail -c {quote(script)}", stdin)

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 0600 /dev/stdin {path}", text)

    def kubernetes_version(self) -> str:
        return self.run("kubeadm version --output short")

    def etcd_version(self) -> str:
        return self.run("etcd --version | sed -n 's/^etcd Version: //p'")

    def create(self) -> None:
        """Starts a machine that is ready for kubeadm."""
        routes = " ".join(f"{node.pod_subnet}={node.address}" for node in NODES if node != self)
        # /var is a volume because overlay file systems cannot be nested.
        run(
            f"docker run {_options(self.name, self.address)} {PRIVILEGES} --cgroupns private --init "
            '--volume /var --tmpfs /run:exec,dev,suid --volume "$OUT/artifacts:/artifacts:ro" '
            f"{images.NODE} boot default={GATEWAY} {routes}"
        )

        pause_image = self._official_images()["pause"]
        self.write("/etc/cni/net.d/pods.conflist", render("node/network.conflist", pod_subnet=self.pod_subnet))
        self.write("/etc/containerd/config.toml", render("node/containerd.toml", pause_image=pause_image))
        eventually(self.run, "ctr version")

        self._load_images("images.tar", images.NODE)

    def install_next_release(self) -> None:
        """Replaces kubeadm and the kubelet's file, and loads the images that the new kubeadm names."""
        self.run("install /artifacts/kubeadm /artifacts/kubelet /usr/local/bin")
        self._load_images("upgrade.tar", images.UPGRADED_NODE)

    def _load_images(self, archive: str, node_image: str) -> None:
        self.run(f"ctr -n k8s.io images import --local /artifacts/{archive}")
        official = self._official_images()
        for program, image in official.items():
            self.run(f"ctr -n k8s.io images tag --force {images.stand_in(program, node_image)} {image}")
        etcd_repository = official["etcd"].split(":")[0]
        self.run(f"ctr -n k8s.io images tag --force {images.NODE} {etcd_repository}:{self.etcd_version()}")

    def _official_images(self) -> dict[str, str]:
        names = self.run(f"kubeadm config images list --kubernetes-version {self.kubernetes_version()}").split()
        return {image.split("/")[-1].split(":")[0]: image for image in names}


NODES = [Node(f"cp-{number}", f"10.213.0.{10 + number}", f"10.213.{128 + number}.0/24") for number in (1, 2, 3)]


def create_network() -> None:
    run(f"docker network create --internal --subnet {SUBNET} --gateway {GATEWAY} --label {CLUSTER} {CLUSTER}")


def create_balancer() -> None:
    """Starts haproxy with the configuration of a local cluster."""
    servers = [f"server {node.name} {node.address}:6443" for node in NODES]
    servers += [f"server unready-{node.name} {node.address}:6443 backup no-check" for node in NODES]

    configuration = ""
    for line in (ROOT / "deploy/local/haproxy.cfg.in").read_text().splitlines(keepends=True):
        if "@SERVERS@" in line:
            configuration += "".join(line.replace("@SERVERS@", server) for server in servers)
        else:
            configuration += line.replace("127.0.0.1:@PORT@", ":6443")

    run('install -m 0644 /dev/stdin "$OUT/haproxy.cfg"', configuration)
    volume = '"$OUT/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"'
    run(f"docker run {_options('balancer', BALANCER)} --volume {volume} haproxy:2.6")


def exist() -> bool:
    return bool(run(f"docker network ls --quiet --filter label={CLUSTER}"))


def save_logs() -> None:
    for node in NODES:
        # The test may have failed before it has created this node.
        with suppress(Failure):
            run(f'docker cp {node.container}:/var/log/. "$OUT/{node.name}"')


def remove() -> None:
    run(f"docker ps --all --quiet --filter label={CLUSTER} | xargs -r docker rm --force --volumes")
    if exist():
        run(f"docker network rm {CLUSTER}")
    run('rm -rf "$OUT/artifacts"')


def _options(name: str, address: str) -> str:
    return f"--detach --name {CLUSTER}-{name} --hostname {name} --label {CLUSTER} --network {CLUSTER} --ip {address}"
