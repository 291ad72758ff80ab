"""Describes what a step is measured with: the sources, the binary, the peer and the machine."""

import argparse
import hashlib
import os
import platform
import re
import shutil
import time
from collections.abc import Iterable
from pathlib import Path

from peer import APISERVER, ETCD
from servers import KUORUM, RELEASE, run

from suite.results import FILE, ROOT, Setup

PEER = {"kube-apiserver": APISERVER, "etcd": ETCD}
SERVERS = {"kuorum": str(KUORUM), **PEER}
BUILDS = {RELEASE / "kuorum": "`make build`", RELEASE.parent / "dist/kuorum": "`make dist`"}


def machine() -> str:
    processors = Path("/proc/cpuinfo").read_text()
    model = [*re.findall(r"model name\s*: (.*)", processors), platform.machine()][0]
    cores = f"{len(os.sched_getaffinity(0))} {'virtual ' if 'hypervisor' in processors else ''}cores"
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    return f"{cores} ({model}), {memory:.0f} GiB, Linux {platform.release().partition('-')[0]}"


def commit() -> str:
    """Returns the checkout's commit. The files that `benches/figures` writes do not count as changes."""
    written = "docs", "README.md", "benches/README.md", FILE
    changes = run("git", "-C", ROOT, "status", "--porcelain", "--", *(f":!{path}" for path in written))
    return run("git", "-C", ROOT, "rev-parse", "--short=8", "HEAD").strip() + ("-dirty" if changes else "")


def digest(name: str | Path) -> str:
    return hashlib.sha256(Path(shutil.which(name) or name).read_bytes()).hexdigest()[:16]


def version(name: str | Path) -> str:
    return run(name, "--version").splitlines()[0]


def program(name: str | Path) -> str:
    return f"`{version(name)}`, SHA-256 `{digest(name)}…`"


def digests(needs: Iterable[str]) -> dict[str, str]:
    return {name: digest(SERVERS[name]) for name in needs if name in SERVERS}


def describe(needs: list[str], binary: str, options: argparse.Namespace) -> Setup:
    peers = [f"{name} {version(path).split()[-1].removeprefix('v')}" for name, path in PEER.items() if name in needs]
    return Setup(
        commit=options.commit or commit(),
        binary=binary,
        peer=" with ".join(peers) or None,
        machine=machine(),
        date=time.strftime("%F"),
        sha256=digests(needs),
    )
