"""Finds ports that are free on loopback. They are not reserved, so a server should bind them soon."""

import random
import socket
from collections import deque

# The kernel can offer a port again before the server that is to have it has started.
_recent_ports: deque[int] = deque(maxlen=100)


def free_port() -> int:
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = int(listener.getsockname()[1])
        if port not in _recent_ports:
            _recent_ports.append(port)
            return port


def free_ports() -> int:
    """A base port for deploy/local/up, which takes some above it. Outside of the range that connections take."""
    while True:
        base = random.randrange(12_000, 30_000)
        try:
            for port in (base + block + number for block in (0, 100, 200) for number in range(5)):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
