"""Times a start of all servers from a copy of their files, so that the measured processes go on aging.

A copy runs in its own network and mount namespaces. It has the original's ports and paths there, and cannot reach it.
"""

import json
import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

from servers import Command, OwnServer, run
from testbed import Processes

from aging.records import Figures
from aging.sampler import cpu_seconds

ATTEMPTS = 3
LAUNCH_FILE = "launch.json"


def run_isolated(*command: object) -> str:
    user = ["--map-root-user"] if os.geteuid() else []
    return run("unshare", *user, "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *command)


def link_or_copy(source: str, target: str) -> None:
    # RocksDB never changes these files, and links keep the servers' pause short.
    if source.endswith((".sst", ".blob")):
        os.link(source, target)
    else:
        shutil.copy2(source, target)


def save_copy(server: OwnServer, target: Path) -> Path:
    """Copies the files as a crash of all servers would leave them."""
    try:
        for pid in server.pids:
            os.kill(pid, signal.SIGSTOP)
        # A thread first finishes its system call.
        time.sleep(0.1)
        audit_logs = shutil.ignore_patterns("audit*.log")
        shutil.copytree(server.directory, target, ignore=audit_logs, copy_function=link_or_copy)
    finally:
        for pid in server.pids:
            os.kill(pid, signal.SIGCONT)

    commands = [Command.of(pid).words for pid in server.pids]
    launch = {"directory": str(server.directory), "url": server.url, "commands": commands}
    (target / LAUNCH_FILE).write_text(json.dumps(launch))
    return target


def time_restarts(copies: list[Path]) -> list[Figures]:
    """Returns the best figures of each copy. They take turns, so that other work on the machine slows them alike."""
    rounds = [[time_restart(copy) for copy in copies] for _ in range(ATTEMPTS)]
    return [
        {key: min(attempt[key] for attempt in attempts) for key in attempts[0]}
        for attempts in zip(*rounds, strict=True)
    ]


def time_restart(copy: Path) -> Figures:
    # A start tidies the files, which would make the next one quicker.
    with tempfile.TemporaryDirectory(dir=copy.parent) as scratch:
        shutil.copytree(copy, scratch, copy_function=link_or_copy, dirs_exist_ok=True)
        benches = Path(__file__).parents[1]
        output = run_isolated("env", f"PYTHONPATH={benches}", sys.executable, "-m", __name__, scratch)
    return dict(json.loads(output))


def start_in_namespaces(copy: Path) -> Figures:
    launch = json.loads((copy / LAUNCH_FILE).read_text())
    front_end, *members = launch["commands"]
    run("mount", "--bind", copy, launch["directory"])

    with Processes() as processes:
        began = time.monotonic()
        pids = [processes.start(f"member-{number}", command).pid for number, command in enumerate(members)]
        pids.append(processes.start("front-end", front_end).pid)
        processes.wait_for("front-end", f"{launch['url']}/readyz")
        return {"seconds": time.monotonic() - began, "cpu_seconds": sum(map(cpu_seconds, pids))}


if __name__ == "__main__":
    print(json.dumps(start_in_namespaces(Path(sys.argv[1]))))
