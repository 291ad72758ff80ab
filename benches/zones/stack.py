"""Three members, two front-ends and haproxy on a `Network`.

kuorum runs under the names `etcd` and `kube-apiserver`, so that both stacks get the same settings.
"""

import json
import signal
import ssl
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from peer import (
    APISERVER,
    ETCD,
    PROBE_SECONDS,
    READY_SECONDS,
    Processes,
    cluster_flags,
    member_settings,
    standalone_flags,
)
from servers import KUORUM, launcher, run

from zones.dependencies import Mocks
from zones.network import ADDRESSES, Network
from zones.scenario import CLIENTS, FRONT_ENDS, MEMBERS, SERVERS, Freeze, Scenario, SlowDisk

URLS = {member: f"https://{ADDRESSES[member]}:2379" for member in MEMBERS}
PEER_URLS = {member: f"https://{ADDRESSES[member]}:2380" for member in MEMBERS}
METRICS_URLS = {member: f"https://{ADDRESSES[member]}:2381" for member in MEMBERS}
API_PORT = 6443
TOKEN = "faults"


class Stack(Processes):
    def __init__(self, scenario: Scenario, network: Network, *, is_peer: bool) -> None:
        super().__init__()
        self.scenario, self.network, self.is_peer = scenario, network, is_peer
        self.mocks = Mocks() if scenario.has_dependencies else None
        self.pki, assets = self.directory / "pki", self.directory / "assets"
        members = (f"--member={member}={ADDRESSES[member]}" for member in MEMBERS)
        run(KUORUM, "pki", "init", "--dir", self.pki, *members, *(f"--san={ADDRESSES[name]}" for name in FRONT_ENDS))
        run(KUORUM, "assets", assets)
        self.etcd = ETCD if is_peer else f"{assets}/etcd"
        self.apiserver = APISERVER if is_peer else f"{assets}/kube-apiserver"
        self.tls = ssl.create_default_context(cafile=self.pki / "ca.crt")
        self.store_tls = ssl.create_default_context(cafile=self.pki / "store/ca.crt")
        self.store_tls.load_cert_chain(self.pki / "store/operator.crt", self.pki / "store/operator.key")

    def start(self, name: str, *command: object) -> int:
        return super().start(name, *self.network.enter(name if name in SERVERS else CLIENTS), *command)

    def start_members(self) -> None:
        for member, url in URLS.items():
            settings = member_settings(self.pki / "store", member, url, PEER_URLS)
            settings |= {"listen-metrics-urls": METRICS_URLS[member], "log-level": "info"}
            # `transfer_leadership` needs the gateway.
            self.start_etcd(member, self.etcd, settings | ({"enable-grpc-gateway": True} if self.is_peer else {}))
        for member in MEMBERS:
            self.wait_for(member, f"{METRICS_URLS[member]}/health", self.store_tls)

    def start_front_ends(self) -> None:
        """Each also accepts its own name as a token, by which a client finds out where the balancer has sent it."""
        for name, neighbour in zip(FRONT_ENDS, MEMBERS):
            tokens = self.directory / f"{name}.csv"
            tokens.write_text("".join(f"{token},{token},{token},system:masters\n" for token in (TOKEN, name)))
            self.start(
                name,
                self.apiserver,
                *standalone_flags(self.pki, API_PORT, ADDRESSES[name]),
                *cluster_flags(self.pki, [URLS[neighbour]] if self.scenario.topology == "local" else URLS.values()),
                f"--token-auth-file={tokens}",
                f"--tls-cert-file={self.pki}/apiserver.crt",
                f"--tls-private-key-file={self.pki}/apiserver.key",
                *(self.mocks.flags if self.mocks else []),
            )
        addresses = {name: f"{ADDRESSES[name]}:{API_PORT}" for name in FRONT_ENDS}
        for name, address in addresses.items():
            self.wait_for(name, f"https://{address}/readyz", self.tls)
        self.start_haproxy(addresses)
        self.wait_for("haproxy", f"https://127.0.0.1:{self.base_port}/readyz", self.tls)

    def leads(self, member: str) -> bool:
        return b"\netcd_server_is_leader 1" in self.wait_for(member, f"{METRICS_URLS[member]}/metrics", self.store_tls)

    def place_leader(self) -> None:
        target = MEMBERS[self.scenario.leader - 1]

        def try_to_place() -> bool:
            if self.leads(target):
                return True
            if leader := next((member for member in MEMBERS if member != target and self.leads(member)), None):
                self.transfer_leadership(leader, target)
            return False

        launcher.until(f"{target} leads", try_to_place, READY_SECONDS, interval=PROBE_SECONDS)

    def transfer_leadership(self, leader: str, target: str) -> None:
        if self.is_peer:
            identity = self.call_etcd(target, "status", {})["header"]["member_id"]
            self.call_etcd(leader, "transfer-leadership", {"targetID": identity})
        else:
            store = self.pki / "store"
            tls = f"--cacert={store}/ca.crt", f"--cert={store}/operator.crt", f"--key={store}/operator.key"
            run(KUORUM, "ctl", *tls, f"--endpoints={URLS[leader]}", "move-leader", target)

    def call_etcd(self, member: str, method: str, request: object) -> Any:
        url, body = f"{URLS[member]}/v3/maintenance/{method}", json.dumps(request).encode()
        with urllib.request.urlopen(url, body, READY_SECONDS, context=self.store_tls) as response:
            return json.load(response)

    @contextmanager
    def frozen(self, fault: Freeze) -> Iterator[None]:
        self.started[fault.host].send_signal(signal.SIGSTOP)
        yield
        self.started[fault.host].send_signal(signal.SIGCONT)

    @contextmanager
    def slowed(self, fault: SlowDisk) -> Iterator[None]:
        """Uses strace, because etcd's system calls bypass the C library, and so any preloaded one."""
        name, calls = f"strace-{fault.host}", "fsync,fdatasync"
        delay = f"--inject={calls}:delay_enter={fault.fsync_ms}ms"
        self.start(name, "strace", "--follow-forks", f"--attach={self.pid(fault.host)}", f"--trace={calls}", delay)
        yield
        if self.started[name].has_exited():
            sys.exit(f"strace has ended: {self.started[name].log_tail()}")
        self.started[name].terminate()

    def exited(self) -> list[str]:
        return [name for name in (*SERVERS, "haproxy") if self.started[name].has_exited()]
