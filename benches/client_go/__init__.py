"""Drives main.go, a client on client-go, as a ServiceAccount.

CLIENT_GO names that program. Otherwise it is built with the latest client-go, which takes Go and its module proxy.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import OwnServer, run

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
RBAC = "rbac.authorization.k8s.io"


def program(directory: Path) -> Path:
    if given := os.environ.get("CLIENT_GO"):
        return Path(given)
    if not shutil.which("go"):
        sys.exit("the client needs Go, or CLIENT_GO with the program of benches/client_go/main.go")

    shutil.copy(Path(__file__).with_name("main.go"), directory)
    for arguments in "mod init client", "mod tidy", "build":
        run("go", "-C", directory, *arguments.split())
    return directory / "client"


def account_token(server: OwnServer) -> str:
    """Unlike an administrator, an account passes through RBAC and waits for its seats."""
    metadata = {"name": "benchmark"}
    server.client.create(ACCOUNTS, {"metadata": metadata})
    binding = {
        "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", **metadata}],
    }
    server.client.create(f"/apis/{RBAC}/v1/clusterrolebindings", binding)
    return str(server.client.call("POST", f"{ACCOUNTS}/benchmark/token", {"spec": {}})["status"]["token"])


class ClientGo:
    def __init__(self, server: OwnServer, process: subprocess.Popen[str]) -> None:
        self.server = server
        self.process = process

    def perform(self, **command: object) -> None:
        """Takes the fields of `command` in main.go, and waits until the client has finished."""
        assert self.process.stdin and self.process.stdout
        print(json.dumps(command), file=self.process.stdin, flush=True)
        if not self.process.stdout.readline():
            sys.exit(f"the client of {self.server.url} has failed to {command['verb']}")


@contextmanager
def running_client(client: Path, server: OwnServer) -> Iterator[ClientGo]:
    command = [str(client), server.url, str(server.directory / "pki/ca.crt")]
    environment = os.environ | {"TOKEN": account_token(server)}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield ClientGo(server, process)
        finally:
            process.kill()
