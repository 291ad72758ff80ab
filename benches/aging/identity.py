"""Clients that authenticate with a certificate of their own, as kubelets and users do."""

import tempfile
from dataclasses import replace
from pathlib import Path

from servers import OwnServer, run
from testbed import Client, tls_context
from testbed.retries import Policy


def client_of(server: OwnServer, user: str, group: str, policy: Policy) -> Client:
    pki = server.directory / "pki"
    with tempfile.TemporaryDirectory() as directory:
        files = Path(directory, "client")
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{files}.key"]
        issuer = ["-CA", pki / "ca.crt", "-CAkey", pki / "ca.key"]
        subject = ["-subj", f"/O={group}/CN={user}", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", *key, *issuer, *subject, "-out", f"{files}.crt")
        return replace(server.new_client(policy), token="", tls=tls_context(files))
