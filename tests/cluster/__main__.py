"""Moves a kubeadm cluster in containers to kuorum and back. See tests/cluster/README.md."""

import argparse
import shutil
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from . import certificates, clients, control_plane, images, machines, workload
from .shell import KUBECONFIG, OUT, Failure

STEPS = {
    "init": control_plane.init,
    "move-in": control_plane.move_in,
    "join": control_plane.join,
    "renew": certificates.renew,
    "revoke": certificates.revoke,
    "kill-node": control_plane.kill_node,
    "streams": clients.streams,
    "chart": clients.chart,
    "move-back": control_plane.move_back,
}
# This step needs the programs of a second release, so it runs only if it is named.
UPGRADE = "upgrade"
STEPS_THAT_END_ON_ETCD = ("init", "move-back")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make cluster-test ARGS=", description=__doc__)
    parser.add_argument(
        "--steps",
        nargs="+",
        choices=[*STEPS, UPGRADE],
        default=list(STEPS),
        help="without init, they use the kept cluster",
    )
    parser.add_argument("--keep", action="store_true", help="leave the cluster running, also after a failure")
    parser.add_argument("--remove", action="store_true", help="only remove a kept cluster")
    parser.add_argument("--programs", type=Path, metavar="DIR", help="programs that replace the packaged ones")
    parser.add_argument("--upgrade-to", type=Path, metavar="DIR", help="the programs that the step upgrade installs")

    options = parser.parse_args()
    if "init" in options.steps[1:]:
        parser.error("init must be the first step")
    if options.programs and not (options.programs.is_dir() and "init" in options.steps):
        parser.error("--programs needs a directory, and the step init")
    if (UPGRADE in options.steps) != bool(options.upgrade_to and options.upgrade_to.is_dir()):
        parser.error("the step upgrade and --upgrade-to with a directory need each other")
    return options


@contextmanager
def timed(name: str) -> Iterator[None]:
    print(name, flush=True)
    start = time.monotonic()
    yield
    print(f"  ok after {time.monotonic() - start:.0f} s", flush=True)


def run_steps(options: argparse.Namespace) -> None:
    if "init" in options.steps:
        shutil.rmtree(OUT)
        with timed("images"):
            images.build(options.programs)

    steps = STEPS | {UPGRADE: lambda: control_plane.upgrade(options.upgrade_to)}
    for name in options.steps:
        with timed(name), nullcontext() if name == "init" else workload.unharmed():
            steps[name]()
            if name not in STEPS_THAT_END_ON_ETCD:
                control_plane.expect_no_problem()


def main() -> None:
    options = parse_options()
    if options.remove:
        machines.remove()
        return
    if "init" in options.steps and machines.exist():
        sys.exit("There already is a test cluster. Remove it with `make cluster-test ARGS=--remove`.")
    if "init" not in options.steps and not machines.exist():
        sys.exit("There is no test cluster, so the first step must be init.")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run_steps(options)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}\nThe logs are in {OUT}.")
    finally:
        machines.save_logs()
        if options.keep:
            print(f"The cluster is kept: export KUBECONFIG={KUBECONFIG}")
        else:
            machines.remove()
    print("OK")


if __name__ == "__main__":
    main()
