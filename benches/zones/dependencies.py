"""Mocks of the front-ends' dependencies, on the clients' host. They are those of the tests, in tests/src/dependencies."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from servers import RELEASE

from zones.network import ADDRESSES
from zones.scenario import CLIENTS, Dependencies

PROGRAM = os.environ.get("KUORUM_MOCK_DEPENDENCIES", RELEASE / "mock-dependencies")


class Mocks:
    """The process ends with its parent's pipe."""

    def __init__(self) -> None:
        process = subprocess.Popen(
            [PROGRAM, ADDRESSES[CLIENTS]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert process.stdin and process.stdout
        self.commands, description = (process.stdin, json.loads(process.stdout.readline()))
        self.flags: list[str] = description["flags"]
        self.objects: list[tuple[str, Any]] = description["objects"]
        self.requests: list[dict[str, Any]] = description["requests"]

    @contextmanager
    def failing(self, fault: Dependencies) -> Iterator[None]:
        print(fault.how, file=self.commands, flush=True)
        yield
        print("repair", file=self.commands, flush=True)
