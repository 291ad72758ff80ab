"""Memory cgroups without swap. They are children of this process's own, so the limits on it still apply."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ..support.testbed import until

ROOT = Path("/sys/fs/cgroup")
PREFIX = "kuorum-memory-"
ADVICE = "With cgroup v1, run as root. With v2, run under `systemd-run --user --scope -p Delegate=yes`."


class Unavailable(Exception):
    pass


@dataclass(frozen=True)
class Cgroup:
    directory: Path
    is_v2: bool

    @contextmanager
    def child(self, limit_bytes: int) -> Iterator["Cgroup"]:
        """Its processes must have been killed before the block ends."""
        child = Cgroup(Path(tempfile.mkdtemp(prefix=PREFIX, dir=self.directory)), self.is_v2)
        try:
            child.limit(limit_bytes)
            yield child
        finally:
            threads_file = "cgroup.threads" if self.is_v2 else "tasks"
            until(f"{child.directory} is empty", lambda: not child.read(threads_file))
            child.directory.rmdir()

    def limit(self, limit_bytes: int) -> None:
        self.write("memory.max" if self.is_v2 else "memory.limit_in_bytes", limit_bytes)
        if not self.is_v2:
            self.write("memory.swappiness", 0)

        # The file is missing if the kernel does not account for swap.
        swap_file = "memory.swap.max" if self.is_v2 else "memory.memsw.limit_in_bytes"
        if (self.directory / swap_file).exists():
            self.write(swap_file, 0 if self.is_v2 else limit_bytes)

    def wrap(self, command: list[str]) -> list[str]:
        """The process enters before the program starts, which reads its limit at once."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.directory / "cgroup.procs"), *command]

    def peak_bytes(self) -> int:
        """Includes the page cache. It is 0 with cgroup v2 before Linux 5.19."""
        with suppress(FileNotFoundError):
            return int(self.read("memory.peak" if self.is_v2 else "memory.max_usage_in_bytes"))
        return 0

    def has_killed(self) -> bool:
        events = self.read("memory.events" if self.is_v2 else "memory.oom_control")
        return bool(re.search(r"^oom_kill [1-9]", events, re.MULTILINE))

    def read(self, file: str) -> str:
        return (self.directory / file).read_text()

    def write(self, file: str, value: object) -> None:
        (self.directory / file).write_text(str(value))


@contextmanager
def own() -> Iterator[Cgroup]:
    """Returns the cgroup of this process, once it has had a child with a limit."""
    with ExitStack() as stack:
        try:
            cgroup = find_own()
            if cgroup.is_v2 and "memory" not in cgroup.read("cgroup.subtree_control").split():
                stack.enter_context(controller_enabled(cgroup))
            with cgroup.child(1 << 30):
                pass
        except OSError as error:
            raise Unavailable(error) from error
        yield cgroup


def find_own() -> Cgroup:
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in entries for name in names.split(",")}
    if "memory" in paths:
        return Cgroup(ROOT / "memory" / paths["memory"], is_v2=False)
    if "" in paths:
        return Cgroup(ROOT / paths[""], is_v2=True)
    raise Unavailable("this process is in none")


@contextmanager
def controller_enabled(cgroup: Cgroup) -> Iterator[None]:
    """In v2, only a cgroup without processes can limit its children, so this process moves into a leaf meanwhile."""
    with ExitStack() as undo:
        leaf = Cgroup(Path(tempfile.mkdtemp(prefix=PREFIX, dir=cgroup.directory)), is_v2=True)
        undo.callback(leaf.directory.rmdir)

        leaf.write("cgroup.procs", os.getpid())
        undo.callback(cgroup.write, "cgroup.procs", os.getpid())

        cgroup.write("cgroup.subtree_control", "+memory")
        undo.callback(cgroup.write, "cgroup.subtree_control", "-memory")
        yield
