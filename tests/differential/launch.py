"""Starts etcd, kube-apiserver and kuorum on loopback, with equal settings and their data in a temporary directory."""

import json
import os
import re
import shutil
import tempfile
from pathlib import Path
from signal import SIGKILL, SIGTERM

from ..support.testbed import (
    ISSUER,
    START_SECONDS,
    TOKEN,
    EnvtestStack,
    KuorumStack,
    Process,
    SetupError,
    apiserver_flags,
    command_of,
    component_command,
    dev_command,
    free_port,
    run,
)
from . import gates
from .server import Server

COMMON_FLAGS = [
    "--authorization-mode=Node,RBAC",
    "--enable-admission-plugins=NodeRestriction",
    "--disable-admission-plugins=ServiceAccount",
    "--allow-privileged",
    "--service-cluster-ip-range=10.0.0.0/16",
]
# The reference gets these from `apiserver_flags`.
CANDIDATE_FLAGS = ["--bind-address=127.0.0.1", f"--service-account-issuer={ISSUER}"]
# Fewer garbage collections leave more of the CPU for requests. Unoptimized builds need larger stacks.
ENVIRONMENT = {"GOGC": "400", "RUST_MIN_STACK": str(16 << 20), **os.environ}
# In memory, no write waits for a disk.
MEMORY = Path("/dev/shm")
CONTROLLER_FRONT_ENDS = ["apiserver-1", "apiserver-2"]
CLIENT_FRONT_END = "apiserver-3"


class Launcher(EnvtestStack):
    """The servers end, and their data is removed, when the `with` block ends."""

    def __init__(self, gate_setting: str) -> None:
        directory = tempfile.TemporaryDirectory(dir=_roomy_memory())
        super().__init__(Path(directory.name))
        self.push(directory)
        self.gate_setting = gate_setting
        self.environment = ENVIRONMENT
        self.flags = [*COMMON_FLAGS, self.token_flag()]

    def start_reference(self, kube_apiserver: str, etcd: str) -> Server:
        self.start_etcd(etcd, {"enable-grpc-gateway": True})
        key = self.directory / "service-accounts.key"
        run("openssl", "genrsa", "-out", key, 2048)
        return self._serve(
            kube_apiserver,
            *gates.flags(release_of(run(kube_apiserver, "--version")), self.gate_setting),
            *self.front_end_flags(),
            *apiserver_flags(key),
        )

    def import_etcd(self, kuorum: str) -> None:
        """Gives the candidate, which has not started yet, a copy of the reference's data."""
        run(kuorum, "ctl", "snapshot", "restore", self.etcd_url, f"--data-dir={self.directory}/kuorum/store")

    def candidate_command(self, kuorum: str, release: str) -> list[str]:
        return [*dev_command(kuorum, self.directory / "kuorum"), f"--emulated-version={release}", "--controllers=-*"]

    def start_candidate(self, kuorum: str, reference: Server) -> Server:
        """Starts kuorum, which emulates the reference's release."""
        release = _served_release(reference)
        command = [*self.candidate_command(kuorum, release), *CANDIDATE_FLAGS]
        # An instrumented binary writes its counters only if it exits normally.
        return self._serve(*command, *gates.flags(release, self.gate_setting), stop=SIGTERM)

    def start_candidate_cluster(self, kuorum: str, reference: Server, controllers: str) -> tuple[KuorumStack, Server]:
        """Starts two front-ends with controllers, and one without, whose clients outlast any fault of the leader."""
        cluster = self.enter_context(KuorumStack(kuorum, front_ends=3, members=1, directory=self.directory / "cluster"))
        cluster.environment = ENVIRONMENT | {"KUORUM_CONTROLLERS": controllers}
        cluster.up([*self.flags, *CANDIDATE_FLAGS, f"--emulated-version={_served_release(reference)}"])

        command = command_of(cluster.pid(CLIENT_FRONT_END))
        command.remove(f"--controllers={controllers}")
        os.kill(cluster.pid(CLIENT_FRONT_END), SIGTERM)
        cluster.start_again(CLIENT_FRONT_END, [*command, "--controllers=-*"])

        server = Server(cluster.url(CLIENT_FRONT_END), TOKEN)
        server.wait_until("kuorum is ready", lambda server: server.get("/readyz").ok, START_SECONDS)
        return cluster, server

    def start_controller_manager(self, program: str, reference: Server, controllers: list[str]) -> None:
        """Returns before the controllers run."""
        kubeconfig = {
            "clusters": [{"name": "local", "cluster": {"server": reference.url, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "admin", "user": {"token": TOKEN}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
            "current-context": "local",
        }
        file = self.directory / "kubeconfig"
        file.write_text(json.dumps(kubeconfig))

        command = [
            *component_command(program, file),
            f"--controllers={','.join(controllers)}",
            f"--service-account-private-key-file={self.directory / 'service-accounts.key'}",
            f"--root-ca-file={self.directory / 'certificates/apiserver.crt'}",
            "--kube-api-qps=10000",
            "--kube-api-burst=10000",
        ]
        self.start("kube-controller-manager", command)

    def _serve(self, program: str, *arguments: str, stop: int = SIGKILL) -> Server:
        port = free_port()
        command = [program, *arguments, f"--secure-port={port}", *self.flags]
        server = Server(f"https://127.0.0.1:{port}", TOKEN)
        wait_until_ready(self.start(Path(program).name, command, stop_signal=stop), server)
        return server


def wait_until_ready(process: Process, server: Server) -> None:
    process.wait_until(f"{process.name} is ready", lambda: server.get("/readyz").ok, interval=0.1)


def _roomy_memory() -> Path | None:
    """A container may have too little shared memory for etcd's log."""
    return MEMORY if MEMORY.is_dir() and shutil.disk_usage(MEMORY).free > 2 << 30 else None


def _served_release(server: Server) -> str:
    version = server.get("/version")
    if not version.ok:
        raise SetupError(f"{server.url} responds {version.status} {version.body!r}")
    return release_of(version.json["gitVersion"])


def release_of(version: str) -> str:
    return str(re.findall(r"v(\d+\.\d+)", version)[0])
