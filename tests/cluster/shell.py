"""The operator's shell: it starts in the repository, and its kubectl and ssh reach only the test cluster."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from string import Template
from typing import Any, TypeVar

from ..support.testbed import SetupError, until_none

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TOOLS = Path(os.environ["KUORUM_TOOLS"])
# The kubeconfig, the logs and other files of the latest cluster. Commands know it as $OUT.
OUT = ROOT / "deploy/out/cluster"
KUBECONFIG = OUT / "kubeconfig"
ENVIRONMENT = {
    **os.environ,
    "PATH": f"{HERE}/bin:{TOOLS}/cluster/bin:{TOOLS}/helm/bin:{os.environ['PATH']}",
    "OUT": str(OUT),
    "KUBECONFIG": str(KUBECONFIG),
    "KUBECACHEDIR": str(OUT / "cache"),
}
# Long enough for a busy machine with two cores. A passing test reaches neither.
COMMAND_SECONDS = 3600
WAIT_SECONDS = 300

T = TypeVar("T")


class Failure(Exception):
    """A command has failed, or the cluster is not as expected."""


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def run(script: str, stdin: str = "") -> str:
    """Returns the output of a bash script, and records the script and its errors in `commands.log`."""
    _record(f"{time.strftime('%T')} $ {script}\n")
    command = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(
        command,
        input=stdin,
        cwd=ROOT,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS,
        check=False,
    )
    _record(done.stderr)
    expect(done.returncode == 0, f"`{script}` has exited with {done.returncode}:\n{done.stdout[-8000:]}{done.stderr}")
    return done.stdout.strip()


def get(arguments: str) -> list[Any]:
    """Returns the objects that `kubectl get` lists."""
    return list(json.loads(run(f"kubectl get --output json {arguments}"))["items"])


def eventually(attempt: Callable[..., T], *arguments: object) -> T:
    """Repeats a call until it does not fail. After the timeout, its last failure is the test's."""
    results: list[T] = []

    def failures() -> list[Failure]:
        try:
            results.append(attempt(*arguments))
        except Failure as failure:
            return [failure]
        return []

    try:
        until_none("an attempt that succeeds", failures, WAIT_SECONDS, interval=2)
    except SetupError as timeout:
        raise Failure(timeout) from None
    return results[0]


def render(template: str, **values: str) -> str:
    """Returns a file of this package with its `$placeholders` filled in."""
    return Template((HERE / template).read_text()).substitute(values)


def _record(text: str) -> None:
    OUT.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (OUT / "commands.log").open("a") as log:
        log.write(text)
