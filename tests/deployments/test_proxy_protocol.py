"""The PROXY protocol between real front-ends and haproxy, which has the configuration of the Compose cluster."""

import http.client
import json
import shutil
import socket
import ssl
import unittest
from contextlib import closing, suppress

from support import KUORUM, ROOT, Case, Process, dev_command, until

BALANCER = "127.0.0.1"
CLIENT = "127.0.1.1"
FLOODER = "127.0.1.2"
PORT = 6443
# A front-end gives half of them to unauthenticated connections.
OPEN_FILES = 400
CLOSED = (ConnectionError, ssl.SSLError)
# A request's only event is written before its response.
POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["ResponseComplete"],
    "rules": [{"level": "Metadata", "nonResourceURLs": ["/version"]}],
}


def connect(source: str, port: int = PORT) -> http.client.HTTPSConnection:
    tls = ssl._create_unverified_context()
    return http.client.HTTPSConnection(BALANCER, port, context=tls, timeout=60, source_address=(source, 0))


def request(connection: http.client.HTTPSConnection) -> str:
    """Returns the audit ID of an anonymous request."""
    connection.request("GET", "/version")
    with connection.getresponse() as response:
        body = response.read()
        assert response.status == 200, body
        return response.headers["Audit-Id"]


class ProxyProtocol(Case):
    def start_front_end(self, number: int, *, trusts_balancer: bool) -> Process:
        policy = self.dir / "policy.json"
        policy.write_text(json.dumps(POLICY))
        command = [
            *dev_command(KUORUM, self.dir / f"data-{number}", PORT + number),
            f"--audit-policy-file={policy}",
            f"--audit-log-path={self.dir}/audit-{number}.log",
        ]
        if trusts_balancer:
            command.append("--proxy-protocol-trusted-sources=localhost")

        front_end = self.start(shutil.which("prlimit"), f"--nofile={OPEN_FILES}", *command)
        self.wait_for(front_end, f"https://127.0.0.1:{PORT + number}/readyz")
        return front_end

    def start_balancer(self) -> None:
        text = (ROOT / "deploy/docker/haproxy.cfg").read_text()
        for number in (1, 2):
            text = text.replace(f"apiserver-{number}:6443", f"127.0.0.1:{PORT + number}")
        # A slow machine must not fail a check.
        text = text.replace("timeout check 2s", "timeout check 60s")
        config = self.dir / "haproxy.cfg"
        config.write_text(text.replace(" resolvers docker", "").replace("bind :", f"bind {BALANCER}:"))

        haproxy = shutil.which("haproxy") or "/usr/sbin/haproxy"
        self.start(shutil.which("prlimit"), "--nofile=2048", haproxy, "-db", "-f", config)

    def audited_addresses(self, audit_id: str) -> list[str]:
        lines = (line for log in self.dir.glob("audit-*.log") for line in log.read_text().splitlines())
        [event] = (json.loads(line) for line in lines if audit_id in line)
        return list(event["sourceIPs"])

    def wait_until_client_is_seen_as(self, address: str) -> None:
        def is_seen() -> bool:
            with closing(connect(CLIENT)) as connection, suppress(*CLOSED):
                return self.audited_addresses(request(connection)) == [address]
            return False

        until(f"an audit event from {address}", is_seen)

    def flood_beside_a_client(self) -> None:
        """Makes more handshakes than the front-end has files, while an older connection of another client is in use."""
        with closing(connect(CLIENT)) as client:
            for _ in range(OPEN_FILES):
                request(client)
                flooder = connect(FLOODER)
                self.addCleanup(flooder.close)
                request(flooder)

    def test_audit_events_have_the_address_of_proxied_and_direct_clients(self) -> None:
        self.start_front_end(1, trusts_balancer=True)
        self.start_balancer()
        self.wait_until_client_is_seen_as(CLIENT)

        with closing(connect(CLIENT, PORT + 1)) as direct:
            self.assertEqual(self.audited_addresses(request(direct)), [CLIENT])

    def test_a_flood_of_handshakes_leaves_another_client_served(self) -> None:
        self.start_front_end(1, trusts_balancer=True)
        self.start_balancer()
        self.wait_until_client_is_seen_as(CLIENT)

        self.flood_beside_a_client()
        with closing(connect(CLIENT)) as newcomer:
            request(newcomer)

    def test_without_the_header_the_same_flood_evicts_that_client(self) -> None:
        self.start_front_end(1, trusts_balancer=False)
        self.start_balancer()
        self.wait_until_client_is_seen_as(BALANCER)

        with self.assertRaises(CLOSED):
            self.flood_beside_a_client()

    def test_the_header_is_sent_only_while_every_ready_front_end_accepts_it(self) -> None:
        self.start_front_end(1, trusts_balancer=True)
        old = self.start_front_end(2, trusts_balancer=False)
        self.start_balancer()
        self.wait_until_client_is_seen_as(BALANCER)

        # Now the first front-end trusts a load balancer that sends no header of its own.
        for forged in 2 * [b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"] + 2 * [b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"]:
            with socket.create_connection((BALANCER, PORT), timeout=60) as forger, self.assertRaises(CLOSED):
                forger.sendall(forged)
                ssl._create_unverified_context().wrap_socket(forger).close()

        old.kill()
        old.wait()
        self.wait_until_client_is_seen_as(CLIENT)

        self.start_front_end(2, trusts_balancer=False)
        self.wait_until_client_is_seen_as(BALANCER)


if __name__ == "__main__":
    unittest.main()
