"""Starts kuorum or the peer in the production profile, with kube-controller-manager and kube-scheduler."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from peer import APISERVER, Peer, Processes, running_peer
from production.flags import production_flags
from production.objects import configure_cluster
from production.webhooks import running_webhooks
from servers import KUORUM, Cluster, launcher, run

EVENT_TTL_SECONDS = 5
RETENTION = "30s"
COMPONENTS = {
    "kube-controller-manager": os.environ.get(
        "PEER_CONTROLLER_MANAGER", Path(APISERVER).with_name("kube-controller-manager")
    ),
    "kube-scheduler": os.environ.get("PEER_SCHEDULER", Path(APISERVER).with_name("kube-scheduler")),
}
COMPONENT_FLAGS = ["--kube-api-qps=500", "--kube-api-burst=500"]


@dataclass
class ControlPlane:
    server: Cluster | Peer
    components: Processes
    webhooks_url: str

    def data_directories(self) -> list[Path]:
        return sorted(self.server.directory.glob("etcd-?" if isinstance(self.server, Peer) else "storage-?"))

    def start_component(self, name: str, *flags: str) -> None:
        kubeconfig = self.components.directory / f"{name}.kubeconfig"
        identity = ["--pki-dir", self.server.directory / "pki", "--user", f"system:{name}"]
        run(KUORUM, "kubeconfig", *identity, "--server", self.server.url, "--output", kubeconfig)
        self.components.start(name, *launcher.component_command(COMPONENTS[name], kubeconfig), *COMPONENT_FLAGS, *flags)

    def print_logs(self) -> None:
        for log in *self.server.directory.glob("*.log"), *self.components.directory.glob("*.log"):
            if not log.name.startswith("audit"):
                print(f"--- {log.name}\n{run('tail', '-n', 5, log)}", file=sys.stderr)


def profile(directory: Path) -> list[str]:
    return [
        *production_flags(directory),
        f"--event-ttl={EVENT_TTL_SECONDS}s",
        f"--etcd-compaction-interval={RETENTION}",
    ]


@contextmanager
def running_control_plane(system: str) -> Iterator[ControlPlane]:
    os.environ["KUORUM_AUTO_COMPACTION_RETENTION"] = RETENTION
    with ExitStack() as stack:
        server: Cluster | Peer
        if system == "peer":
            server = stack.enter_context(running_peer(profile=profile))
        else:
            server = stack.enter_context(Cluster(profile=profile))
        webhooks_url = stack.enter_context(running_webhooks(server.directory / "pki"))
        configure_cluster(server, webhooks_url)

        plane = ControlPlane(server, stack.enter_context(Processes()), webhooks_url)
        plane.start_component("kube-scheduler")
        plane.start_component(
            "kube-controller-manager",
            "--use-service-account-credentials",
            f"--root-ca-file={server.directory}/pki/ca.crt",
            f"--flex-volume-plugin-dir={plane.components.directory}/plugins",
            # Nodes send no heartbeats while the load pauses.
            "--node-monitor-grace-period=30m",
        )
        try:
            yield plane
        except (Exception, SystemExit):
            # The logs are about to be deleted.
            plane.print_logs()
            raise
