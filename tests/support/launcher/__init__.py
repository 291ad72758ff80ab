"""How Python tests and benchmarks start servers, wait for them and stop them. It needs only the standard library.

    port = free_port()
    with Process(dev_command(kuorum, directory / "data", port), directory / "dev.log") as server:
        server.wait_for_url(f"https://127.0.0.1:{port}/readyz", tls)

`LocalCluster` starts separate members and front-ends. Packages under `tests` import the launcher by its relative name,
scripts put `tests/support` on their path, and benchmarks get it from `servers`.
"""

from .cluster import BASE_PORT, LocalCluster
from .commands import ISSUER, apiserver_flags, component_command, dev_command, etcd_command, etcd_settings
from .ports import free_port, free_ports
from .process import START_SECONDS, Process, command_of, terminate
from .wait import SetupError, until, until_none

__all__ = [
    "BASE_PORT",
    "ISSUER",
    "START_SECONDS",
    "LocalCluster",
    "Process",
    "SetupError",
    "apiserver_flags",
    "command_of",
    "component_command",
    "dev_command",
    "etcd_command",
    "etcd_settings",
    "free_port",
    "free_ports",
    "terminate",
    "until",
    "until_none",
]
