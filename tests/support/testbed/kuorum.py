"""kuorum's stack, which `deploy/local/up` starts."""

from collections.abc import Mapping, Sequence
from signal import SIGKILL

from .process import Process, run
from .stack import LOCAL, Stack


class KuorumStack(Stack):
    """The script takes further settings from the `environment`, such as KUORUM_CONTROLLERS."""

    def up(self, flags: Sequence[str] = ()) -> None:
        # If the program is missing, the script would take the one on the PATH.
        run(self.kuorum, "--version")
        self.environment["KUORUM_BIN"] = str(self.kuorum)

        self.callback(self.down)
        sizes = ["--stores", len(self.members), "--apiservers", len(self.front_ends)]
        self._script("up", "--base-port", self.base_port, *sizes, "--", *flags)

    def down(self) -> None:
        """Shuts the servers down, and keeps their files. The end of the `with` block calls this too."""
        self._script("down")

    def start(
        self, name: str, command: Sequence[object], environment: Mapping[str, str] = {}, stop_signal: int = SIGKILL
    ) -> Process:
        process = super().start(name, command, environment, stop_signal)
        (self.directory / f"{name}.pid").write_text(str(process.pid))
        return process

    def pid(self, name: str) -> int:
        return int((self.directory / f"{name}.pid").read_text())

    def _script(self, name: str, *arguments: object) -> None:
        run(LOCAL / name, "--dir", self.directory, *arguments, environment=self.environment)
