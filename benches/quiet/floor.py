"""The floor of a store's cost: a bare leader and one follower, which pass a Raft round's messages and sync them."""

import os
import socket
import time
from pathlib import Path

from servers import RELEASE
from testbed import Processes

PROGRAM = Path(os.environ.get("KUORUM_FLOOR", RELEASE / "kuorum-floor"))
# As in src/bin/kuorum-floor.rs.
MESSAGE_BYTES = 700
WRITE = b"w" * MESSAGE_BYTES
READ = b"r" * MESSAGE_BYTES


class Floor:
    """This process takes the front-end's place. The leader comes first in `pids`."""

    def __init__(self, processes: Processes) -> None:
        self.processes = processes
        leader_port = processes.base_port + 1
        follower_port = processes.base_port + 2
        follower = self.start("follower", follower_port)
        leader = self.start("leader", leader_port, follower_port)
        self.pids = [leader, follower]

        self.connection = processes.enter_context(socket.create_connection(("127.0.0.1", leader_port)))
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def start(self, name: str, *ports: int) -> int:
        process = self.processes.start(name, [PROGRAM, self.processes.directory / name, *ports])
        process.wait_until(f"the floor's {name} listens", lambda: "listening" in process.output())
        return process.pid

    def send(self, message: bytes, count: int, rate: float) -> None:
        """Keeps the schedule of `kuorum-load --rate`, because pauses cool the caches."""
        began = time.monotonic()
        for number in range(count):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            self.connection.sendall(message)
            if self.connection.recv(MESSAGE_BYTES, socket.MSG_WAITALL) != message:
                raise ConnectionError("the floor's leader has not answered")
