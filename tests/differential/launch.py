"""Starts etcd, kube-apiserver and kuorum on loopback, with equal settings and their data in a temporary directory."""

import json
import os
import re
import secrets
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from signal import SIGKILL, SIGTERM

from ..support.launcher import (
    ISSUER,
    START_SECONDS,
    LocalCluster,
    Process,
    apiserver_flags,
    component_command,
    dev_command,
    etcd_command,
    etcd_settings,
    free_port,
    free_ports,
)
from . import gates
from .client import Server, SetupError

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


class Launcher(ExitStack):
    """The servers end, and their data is removed, when the `with` block ends."""

    def __init__(self, gate_setting: str) -> None:
        super().__init__()
        self.gate_setting = gate_setting
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(dir=_roomy_memory())))
        self.etcd_url = f"http://127.0.0.1:{free_port()}"
        self.token, tokens = secrets.token_hex(), self.directory / "tokens"
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        self.flags = [*COMMON_FLAGS, f"--token-auth-file={tokens}"]

    def start_reference(self, kube_apiserver: str, etcd: str) -> Server:
        self.start_etcd(etcd)
        key = self.directory / "service-accounts.key"
        run("openssl", "genrsa", "-out", str(key), "2048")
        return self._serve(
            kube_apiserver,
            *gates.flags(release_of(run(kube_apiserver, "--version")), self.gate_setting),
            f"--etcd-servers={self.etcd_url}",
            f"--cert-dir={self.directory / 'certificates'}",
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

    def start_candidate_cluster(self, kuorum: str, reference: Server, controllers: str) -> tuple[LocalCluster, Server]:
        """Starts two front-ends with controllers, and one without, whose clients outlast any fault of the leader."""
        run(kuorum, "--version")  # If the program is missing, `up` would take the one on the PATH.
        base_port = free_ports()
        cluster = LocalCluster(
            self.directory / "cluster",
            base_port=base_port,
            members=1,
            front_ends=3,
            flags=[*self.flags, *CANDIDATE_FLAGS, f"--emulated-version={_served_release(reference)}"],
            environment={"KUORUM_BIN": kuorum, "KUORUM_CONTROLLERS": controllers, "RUST_MIN_STACK": str(16 << 20)},
        )
        self.callback(cluster.stop)

        command = cluster.command(CLIENT_FRONT_END)
        command.remove(f"--controllers={controllers}")
        os.kill(cluster.pid(CLIENT_FRONT_END), SIGTERM)
        cluster.start_again(CLIENT_FRONT_END, [*command, "--controllers=-*"])

        server = Server(f"https://127.0.0.1:{base_port + 3}", self.token)
        server.wait_until("kuorum is ready", lambda server: server.get("/readyz").ok, START_SECONDS)
        return cluster, server

    def start_controller_manager(self, program: str, reference: Server, controllers: list[str]) -> None:
        """Returns before the controllers run."""
        kubeconfig = {
            "clusters": [{"name": "local", "cluster": {"server": reference.url, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
            "current-context": "local",
        }
        file = self.directory / "kubeconfig"
        file.write_text(json.dumps(kubeconfig))

        self._spawn(
            *component_command(program, file),
            f"--controllers={','.join(controllers)}",
            f"--service-account-private-key-file={self.directory / 'service-accounts.key'}",
            f"--root-ca-file={self.directory / 'certificates/apiserver.crt'}",
            "--kube-api-qps=10000",
            "--kube-api-burst=10000",
        )

    def start_etcd(self, etcd: str) -> None:
        settings = single_member(self.etcd_url) | {"enable-grpc-gateway": True}
        self._spawn(*etcd_command(etcd, self.directory / "etcd", settings))

    def _serve(self, program: str, *arguments: str, stop: int = SIGKILL) -> Server:
        port = free_port()
        process = self._spawn(program, *arguments, f"--secure-port={port}", *self.flags, stop=stop)
        server = Server(f"https://127.0.0.1:{port}", self.token)
        wait_until_ready(process, server)
        return server

    def _spawn(self, program: str, *arguments: str, stop: int = SIGKILL) -> Process:
        log = self.directory / f"{Path(program).name}.log"
        return self.enter_context(Process([program, *arguments], log, environment=ENVIRONMENT, stop_signal=stop))


def single_member(client_url: str) -> dict[str, object]:
    """Returns the settings of an etcd without peers."""
    return etcd_settings("default", client_url, {"default": f"http://127.0.0.1:{free_port()}"})


def wait_until_ready(process: Process, server: Server) -> None:
    process.wait_until(f"{process.name} is ready", lambda: server.get("/readyz").ok, interval=0.1)


def _roomy_memory() -> Path | None:
    """A container may have too little shared memory for etcd's log."""
    return MEMORY if MEMORY.is_dir() and shutil.disk_usage(MEMORY).free > 2 << 30 else None


def _served_release(server: Server) -> str:
    version = server.get("/version")
    if not version.ok:
        raise SetupError(f"{server.url} responds {version.code} {version.raw!r}")
    return release_of(version.json["gitVersion"])


def release_of(version: str) -> str:
    return str(re.findall(r"v(\d+\.\d+)", version)[0])


def run(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise SetupError(f"{' '.join(command)} failed:\n{result.stderr}")
    return result.stdout
