"""Starts kuorum or the peer in the production profile, with kube-controller-manager and kube-scheduler."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from peer import APISERVER, Peer
from production.flags import production_flags
from production.objects import configure_cluster
from production.webhooks import running_webhooks
from servers import KUORUM, Cluster, OwnServer, run
from testbed import Processes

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
    server: OwnServer
    components: Processes
    webhooks_url: str

    def data_directories(self) -> list[Path]:
        return [self.server.directory / member for member in self.server.stack.members]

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
def running_control_plane(system: str, binary: Path = KUORUM) -> Iterator[ControlPlane]:
    os.environ["KUORUM_AUTO_COMPACTION_RETENTION"] = RETENTION
    with ExitStack() as stack:
        server = Peer(profile=profile) if system == "peer" else Cluster(profile=profile, binary=binary)
        stack.enter_context(server)
        webhooks_url = stack.enter_context(running_webhooks(server.directory / "pki"))
        configure_cluster(server, webhooks_url)

        plane = ControlPlane(server, stack.enter_context(Processes()), webhooks_url)
        commands = {
            "kube-scheduler": server.stack.scheduler_command,
            "kube-controller-manager": server.stack.controller_manager_command,
        }
        for name, command in commands.items():
            plane.components.start(name, [*command(COMPONENTS[name]), *COMPONENT_FLAGS])
        try:
            yield plane
        except (Exception, SystemExit):
            # The logs are about to be deleted.
            plane.print_logs()
            raise
