"""Finds ports that are free on loopback. They are not reserved, so a server should bind them soon."""

import random
import socket


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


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
