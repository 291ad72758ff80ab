"""Starts etcd, kube-apiserver and kuorum on loopback, with equal settings and their data in a temporary directory."""

import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from signal import SIGKILL, SIGTERM

from ..support.local_cluster import LocalCluster, free_ports
from . import gates
from .client import Server, SetupError

COMMON_FLAGS = [
    "--bind-address=127.0.0.1",
    "--authorization-mode=Node,RBAC",
    "--enable-admission-plugins=NodeRestriction",
    "--disable-admission-plugins=ServiceAccount",
    "--allow-privileged",
    "--service-cluster-ip-range=10.0.0.0/16",
    "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
]
# In memory, no write waits for a disk.
MEMORY = Path("/dev/shm")
START_SECONDS = 120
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
        key = str(self.directory / "service-accounts.key")
        run("openssl", "genrsa", "-out", key, "2048")
        return self._serve(
            kube_apiserver,
            *gates.flags(release_of(run(kube_apiserver, "--version")), self.gate_setting),
            f"--etcd-servers={self.etcd_url}",
            f"--cert-dir={self.directory / 'certificates'}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
        )

    def import_etcd(self, kuorum: str) -> None:
        """Gives the candidate, which has not started yet, a copy of the reference's data."""
        run(kuorum, "ctl", "snapshot", "restore", self.etcd_url, f"--data-dir={self.directory}/kuorum/store")

    def start_candidate(self, kuorum: str, reference: Server) -> Server:
        """Starts kuorum, which emulates the reference's release."""
        release = _served_release(reference)
        flags = [f"--data-dir={self.directory}/kuorum", f"--emulated-version={release}", "--controllers=-*"]
        # An instrumented binary writes its counters only if it exits normally.
        return self._serve(kuorum, "dev", *flags, *gates.flags(release, self.gate_setting), stop=SIGTERM)

    def start_candidate_cluster(self, kuorum: str, reference: Server, controllers: str) -> tuple[LocalCluster, Server]:
        """Starts two front-ends with controllers, and one without, whose clients outlast any fault of the leader."""
        run(kuorum, "--version")  # If the program is missing, `up` would take the one on the PATH.
        base_port = free_ports()
        cluster = LocalCluster(
            self.directory / "cluster",
            base_port=base_port,
            members=1,
            front_ends=3,
            flags=[*self.flags, f"--emulated-version={_served_release(reference)}"],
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
            program,
            f"--kubeconfig={file}",
            f"--controllers={','.join(controllers)}",
            f"--service-account-private-key-file={self.directory / 'service-accounts.key'}",
            f"--root-ca-file={self.directory / 'certificates/apiserver.crt'}",
            "--leader-elect=false",
            "--secure-port=0",
            "--kube-api-qps=10000",
            "--kube-api-burst=10000",
        )

    def start_etcd(self, etcd: str) -> None:
        peer_url, file = f"http://127.0.0.1:{free_port()}", self.directory / "etcd.json"
        settings = {
            "name": "default",
            "data-dir": str(self.directory / "etcd"),
            "listen-client-urls": self.etcd_url,
            "advertise-client-urls": self.etcd_url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
            "initial-cluster": f"default={peer_url}",
            "enable-grpc-gateway": True,
        }
        file.write_text(json.dumps(settings))
        self._spawn(etcd, "--config-file", str(file))

    def _serve(self, program: str, *arguments: str, stop: int = SIGKILL) -> Server:
        port = free_port()
        process = self._spawn(program, *arguments, f"--secure-port={port}", *self.flags, stop=stop)
        server = Server(f"https://127.0.0.1:{port}", self.token)

        deadline = time.monotonic() + START_SECONDS
        while not server.get("/readyz").ok:
            if process.poll() is not None or time.monotonic() > deadline:
                raise SetupError(f"{program} did not become ready:\n{self._log(program).read_text()[-2000:]}")
            time.sleep(0.2)
        return server

    def _spawn(self, program: str, *arguments: str, stop: int = SIGKILL) -> subprocess.Popen[bytes]:
        # Fewer garbage collections leave more of the CPU for requests. Unoptimized builds need larger stacks.
        environment = {"GOGC": "400", "RUST_MIN_STACK": str(16 << 20), **os.environ}
        with self._log(program).open("w") as log:
            process = self.enter_context(
                subprocess.Popen([program, *arguments], stdout=log, stderr=log, env=environment)
            )
        self.callback(process.send_signal, stop)
        return process

    def _log(self, program: str) -> Path:
        return self.directory / f"{Path(program).name}.log"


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


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def run(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise SetupError(f"{' '.join(command)} failed:\n{result.stderr}")
    return result.stdout
