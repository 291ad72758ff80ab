"""Three members, two front-ends and haproxy on a `Network`.

kuorum runs under the names `etcd` and `kube-apiserver`, so that both stacks get the same settings.
"""

import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from peer import APISERVER, ETCD
from servers import KUORUM, run
from testbed import START_SECONDS, TOKEN, Client, Process, UpstreamStack, until
from testbed.stack import BALANCER
from testbed.upstream import Settings

from zones.dependencies import Mocks
from zones.network import ADDRESSES, Network
from zones.scenario import CLIENTS, FRONT_ENDS, MEMBERS, SERVERS, Freeze, Scenario, SlowDisk


class Stack(UpstreamStack):
    def __init__(self, scenario: Scenario, network: Network, *, is_peer: bool) -> None:
        super().__init__(KUORUM)
        self.members, self.front_ends = MEMBERS, FRONT_ENDS
        self.scenario, self.network, self.is_peer = scenario, network, is_peer
        self.mocks = Mocks() if scenario.has_dependencies else None

        assets = self.directory / "assets"
        run(KUORUM, "assets", assets)
        self.etcd = ETCD if is_peer else f"{assets}/etcd"
        self.kube_apiserver = APISERVER if is_peer else f"{assets}/kube-apiserver"

    def url(self, name: str) -> str:
        if name not in SERVERS:
            return super().url(name)
        return f"https://{ADDRESSES[name]}:{2379 if name in MEMBERS else 6443}"

    def peer_url(self, member: str) -> str:
        return f"https://{ADDRESSES[member]}:2380"

    def start(
        self,
        name: str,
        command: Sequence[object],
        environment: Mapping[str, str] = {},
        stop_signal: int = signal.SIGKILL,
    ) -> Process:
        host = name if name in SERVERS else CLIENTS
        return super().start(name, [*self.network.enter(host), *command], environment, stop_signal)

    def member_settings(self, name: str) -> Settings:
        # `transfer_leadership` needs the gateway.
        gateway = {"enable-grpc-gateway": True} if self.is_peer else {}
        return {**super().member_settings(name), "log-level": "info", **gateway}

    def members_of(self, front_end: str) -> list[str]:
        return [MEMBERS[FRONT_ENDS.index(front_end)]] if self.scenario.topology == "local" else MEMBERS

    def front_end_flags(self, name: str) -> list[str]:
        """Each also accepts its own name as a token, by which a client finds out where the balancer has sent it."""
        tokens = self.directory / f"{name}.csv"
        tokens.write_text(f"{TOKEN},admin,admin,system:masters\n{name},{name},{name},system:masters\n")
        return [
            *super().front_end_flags(name),
            f"--token-auth-file={tokens}",
            *(self.mocks.flags if self.mocks else []),
        ]

    def place_leader(self) -> None:
        target = MEMBERS[self.scenario.leader - 1]

        def try_to_place() -> bool:
            leader = self.leader()
            if leader != target:
                self.transfer_leadership(leader, target)
            return leader == target

        until(f"{target} leads", try_to_place, START_SECONDS, interval=0.1)

    def transfer_leadership(self, leader: str, target: str) -> None:
        if self.is_peer:
            identity = self.call_etcd(target, "status", {})["header"]["member_id"]
            self.call_etcd(leader, "transfer-leadership", {"targetID": identity})
        else:
            run(KUORUM, "ctl", *self.store_flags(leader), "move-leader", target)

    def call_etcd(self, member: str, method: str, request: object) -> Any:
        with Client(self.url(member), tls=self.store_tls()) as client:
            return client.call("POST", f"/v3/maintenance/{method}", request)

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
        self.start(name, ["strace", "--follow-forks", f"--attach={self.pid(fault.host)}", f"--trace={calls}", delay])
        yield
        if self.started[name].has_exited():
            sys.exit(f"strace has ended: {self.started[name].log_tail()}")
        self.started[name].terminate()

    def exited(self) -> list[str]:
        return [name for name in (*SERVERS, BALANCER) if self.started[name].has_exited()]
