"""Runs each trial in a process group of its own, and owns its cgroups and files.

A trial is killed, not asked to unwind: it might wait for its threads, or lose the exception in a clean-up that fails.
"""

import multiprocessing
import os
import shutil
import signal
import sys
import tempfile
from collections import deque
from contextlib import ExitStack, suppress
from pathlib import Path

from .cgroup import Cgroup
from .plan import Plan
from .trial import Settings, run_trial

# They are blocked and waited for, so that none interrupts a start or a clean-up.
SIGNALS = {signal.SIGCHLD, signal.SIGINT, signal.SIGTERM}


def run_trials(settings: Settings, plans: list[Plan], jobs_max: int) -> list[int]:
    """Returns the seeds that have failed, or exits after a signal."""
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    waiting = deque(plans)
    running: list[Job] = []
    failed = []

    with ExitStack() as stack:
        while waiting or running:
            while waiting and len(running) < jobs_max:
                running.append(Job(settings, waiting.popleft(), stack.enter_context(ExitStack())))

            if (received := signal.sigwait(SIGNALS)) != signal.SIGCHLD:
                sys.exit(128 + received)

            for job in [job for job in running if not job.process.is_alive()]:
                running.remove(job)
                job.resources.close()
                if job.process.exitcode != 0:
                    failed.append(job.seed)
    return failed


class Job:
    def __init__(self, settings: Settings, plan: Plan, resources: ExitStack) -> None:
        self.seed = plan.seed
        self.resources = resources

        # Not in /dev/shm, where the data of `standalone` would count towards its limit.
        directory = Path(tempfile.mkdtemp(prefix=f"kuorum-memory-{plan.seed}-"))
        if not settings.keeps_files:
            resources.callback(shutil.rmtree, directory)
        cgroups = [resources.enter_context(settings.cgroup.child(limit_mib << 20)) for limit_mib in plan.limits_mib]

        self.process = multiprocessing.get_context("fork").Process(
            target=lead_group, args=(settings, plan, directory, cgroups)
        )
        self.process.start()
        resources.callback(self.kill)

    def kill(self) -> None:
        # The leader first, which may not have made its group yet.
        self.process.kill()
        self.process.join()
        assert self.process.pid
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


def lead_group(settings: Settings, plan: Plan, directory: Path, cgroups: list[Cgroup]) -> None:
    """The servers inherit the group, which Ctrl-C does not reach, and the signal mask."""
    os.setpgid(0, 0)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
    sys.exit(0 if run_trial(settings, plan, directory, cgroups) else 1)
