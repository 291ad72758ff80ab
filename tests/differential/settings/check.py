"""Compares the verdict of `kuorum check` on a command line with the server's start."""

import json
import subprocess

from ...support.testbed import START_SECONDS, SetupError
from ..launch import ENVIRONMENT
from .servers import Outcome


def misjudgment(kuorum: str, flags: list[str], start: Outcome) -> str:
    """Returns an empty string if `check` passes exactly if the server has started."""
    command = [kuorum, "check", "--write-out=json", "--", "kube-apiserver", *flags]
    result = subprocess.run(
        command, capture_output=True, text=True, env=ENVIRONMENT, timeout=START_SECONDS, check=False
    )
    if not result.stdout:
        raise SetupError(f"`kuorum check` has printed no report:\n{result.stderr}")

    if result.returncode == 0:
        return "" if start.accepted else f"`kuorum check` passes, but the server does not start: {start.message}"
    findings = json.loads(result.stdout)["findings"]
    blockers = "; ".join(finding["message"] for finding in findings if finding["severity"] == "blocker")
    return f"the server starts, but `kuorum check` fails: {blockers}" if start.accepted else ""
