"""The shipped haproxy configuration, in front of mock front-ends."""

import http.client
import http.server
import re
import shutil
import ssl
import threading
import unittest
from contextlib import closing, suppress
from pathlib import Path

from support import ROOT, Case, issue, run, until


class FrontEnd(http.server.ThreadingHTTPServer):
    """Responds with its address, and with `status`."""

    status = 200

    def __init__(self, host: str, certificate: Path) -> None:
        super().__init__((host, 6443), Handler)
        self.host = host
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """haproxy resets the connections of its checks."""

    def stop_listening(self) -> None:
        self.shutdown()
        self.socket.close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: FrontEnd

    def do_GET(self) -> None:
        self.send_response_only(self.server.status, self.server.host)
        self.send_header("Content-Length", "0")
        self.end_headers()


def connect(source: str = "127.0.0.1") -> http.client.HTTPSConnection:
    tls = ssl._create_unverified_context()
    tls.set_alpn_protocols(["h2", "http/1.1"])
    return http.client.HTTPSConnection("127.0.0.1", 6443, context=tls, timeout=60, source_address=(source, 0))


def responder(connection: http.client.HTTPSConnection) -> str:
    connection.request("GET", "/")
    with connection.getresponse() as response:
        return response.reason


def is_served(source: str) -> bool:
    with closing(connect(source)) as connection, suppress(ConnectionError, ssl.SSLError):
        return bool(responder(connection))
    return False


class LoadBalancer(Case):
    def setUp(self) -> None:
        super().setUp()
        issue(self.dir / "server", "/CN=server")
        self.front_ends = {host: FrontEnd(host, self.dir / "server") for host in ("127.0.0.2", "127.0.0.3")}
        for front_end in self.front_ends.values():
            self.addCleanup(front_end.stop_listening)
        servers = "".join(
            f"server {host} {host}:6443\nserver unready-{host} {host}:6443 backup no-check\n"
            for host in self.front_ends
        )
        config = self.dir / "haproxy.cfg"
        template = (ROOT / "deploy/local/haproxy.cfg.in").read_text().replace("@PORT@", "6443")
        # Any rate is a storm and no machine is forgotten, so that no result depends on the speed of this one.
        template = template.replace("fe_sess_rate gt 500", "always_true").replace("expire 900ms", "expire 1h")
        config.write_text(re.sub("@SERVERS@(.*\n)", lambda line: servers.replace("\n", line[1]), template))
        haproxy = self.start(
            shutil.which("prlimit"),
            "--nofile=1024",
            shutil.which("haproxy") or "/usr/sbin/haproxy",
            "-db",
            "-f",
            config,
        )
        self.wait_for(haproxy, "https://127.0.0.1:6443")
        self.connection = connect()
        self.addCleanup(self.connection.close)
        self.used = self.front_ends.pop(responder(self.connection))
        [self.other] = self.front_ends.values()

    def wait_until_down(self, front_end: FrontEnd) -> None:
        until("the check to fail", lambda: f"http2/{front_end.host} is DOWN" in self.log())

    def test_a_draining_front_end_keeps_its_connections_and_a_loading_one_gets_new_ones(self) -> None:
        self.used.stop_listening()
        self.other.status = 500
        self.wait_until_down(self.used)
        self.wait_until_down(self.other)
        self.assertEqual(responder(self.connection), self.used.host)
        for _ in range(10):
            connection = connect()
            self.addCleanup(connection.close)
            self.assertEqual(responder(connection), self.other.host)

    def test_a_refused_connection_takes_a_front_end_out_before_its_checks_do(self) -> None:
        self.used.stop_listening()
        # With these, the other front-end has more connections, so that haproxy tries the stopped one.
        for _ in range(3):
            connection = connect()
            self.addCleanup(connection.close)
            self.assertEqual(responder(connection), self.other.host)
        self.assertIn(f"http2/{self.used.host} is DOWN", self.log())

    def test_a_storm_from_many_machines_gives_each_one_of_32_connections(self) -> None:
        self.assertTrue(all(is_served("127.0.1.1") for _ in range(3)), "one address may be a NAT gateway")
        self.assertTrue(all(is_served(f"127.0.2.{machine}") for machine in range(1, 25)))
        self.assertEqual([dial for dial in range(34) if is_served("127.0.3.1")], [0, 32])

    def test_connections_to_an_unreachable_front_end_are_closed(self) -> None:
        route = "blackhole", self.used.host, "table", "local"
        run("ip", "route", "add", *route)
        self.addCleanup(run, "ip", "route", "delete", *route)
        with self.assertRaises((ConnectionError, ssl.SSLError)):
            responder(self.connection)
        self.connection.close()
        self.assertEqual(responder(self.connection), self.other.host)


if __name__ == "__main__":
    unittest.main()
