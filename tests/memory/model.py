"""What a collection must contain, according to the writes that were acknowledged."""

import re
import zlib
from collections.abc import Mapping

from .failure import Failure
from .population import Requests, name_of

REVISION = re.compile(rb'"resourceVersion":"(\d+)"')
EXAMPLES = 5


class Model:
    """Objects are known by their numbers."""

    def __init__(self, requests: Requests) -> None:
        self.requests = requests
        self.population = requests.population
        self.next_number = 0
        self.revisions: dict[int, int] = {}
        self.checksums: dict[int, int] = {}
        # The revisions of all creates and updates, each of which a watch must report.
        self.history: list[int] = []

    def new_number(self) -> int:
        self.next_number += 1
        return self.next_number

    def put(self, number: int, content: bytes) -> None:
        revision = revision_of(content)
        if revision < self.revisions.get(number, 0):
            raise Failure(f"a write took {name_of(number)} from version {self.revisions[number]} back to {revision}")

        self.revisions[number] = revision
        self.checksums[number] = checksum(content)
        self.history.append(revision)

    def remove(self, number: int) -> None:
        del self.revisions[number]
        del self.checksums[number]

    def difference(self, found: Mapping[int, int]) -> str:
        """Returns an empty string if there is none."""
        if found == self.revisions:
            return ""

        numbers = sorted({number for number, _ in found.items() ^ self.revisions.items()})
        examples = [
            f"{name_of(number)} is {found.get(number, 'absent')} instead of {self.revisions.get(number, 'absent')}"
            for number in numbers[:EXAMPLES]
        ]
        return f"{len(numbers)} objects have the wrong version: {', '.join(examples)}"


def revision_of(content: bytes) -> int:
    """Does not decode the JSON, which would take longer than the server took to write it."""
    match = REVISION.search(content)
    if not match:
        raise Failure(f"an object has no resourceVersion: {content[:300]!r}")
    return int(match[1])


def checksum(content: bytes) -> int:
    return zlib.crc32(content.rstrip())
