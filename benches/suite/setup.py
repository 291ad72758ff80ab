"""Identifies the machine and the servers, so that the steps of a run cannot mix several."""

import hashlib
import os
import platform
import re
import shutil
from collections.abc import Iterable
from pathlib import Path

from peer import APISERVER, ETCD
from servers import KUORUM, run

SERVERS = {"kuorum": str(KUORUM), "kube-apiserver": APISERVER, "etcd": ETCD}


def machine() -> str:
    """Machines of equal hardware and kernel count as one."""
    processors = Path("/proc/cpuinfo").read_text()
    model = [*re.findall(r"model name\s*: (.*)", processors), platform.machine()][0]
    cores = f"{len(os.sched_getaffinity(0))} {'virtual ' if 'hypervisor' in processors else ''}cores"
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    return f"{cores} ({model}), {memory:.0f} GiB, Linux {platform.release().partition('-')[0]}"


def program(name: str | Path) -> str:
    digest = hashlib.sha256(Path(shutil.which(name) or name).read_bytes()).hexdigest()
    return f"`{run(name, '--version').splitlines()[0]}`, SHA-256 `{digest[:16]}…`"


def describe(needs: Iterable[str]) -> dict[str, str]:
    return {"machine": machine()} | {name: program(SERVERS[name]) for name in needs if name in SERVERS}
