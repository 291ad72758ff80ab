"""Names the differences between the outcomes of a case, and recognizes those that intended.toml lists."""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from .cases import Case
from .servers import Outcome

LISTED = tomllib.loads(Path(__file__).with_name("intended.toml").read_text())["intended"]


def differences(case: Case, reference: list[Outcome], candidate: list[Outcome]) -> Iterator[str]:
    """Yields one text for each start or reload that both servers came to. It is empty if they agree."""
    diverged: set[str] = set()  # The files of which the servers use different versions.
    for flag, want, got in zip(["", *(flag for flag, _ in case.reloads)], reference, candidate, strict=False):
        event = f"the reload of --{flag}" if flag else "the start"
        if want.accepted and got.accepted:
            diverged.discard(flag)
        elif want.accepted or got.accepted:
            diverged.add(flag)
        yield "\n".join(_acceptance(event, want, got) or ([] if diverged else _access(want, got)))


def reason(difference: str) -> str:
    """Returns an empty string if the difference is not listed."""
    matching = (entry["reason"] for entry in LISTED if re.fullmatch(entry["difference"], difference, re.DOTALL))
    return next(matching, "")


def _acceptance(event: str, want: Outcome, got: Outcome) -> list[str]:
    if want.accepted and not got.accepted:
        return [f"only kuorum refuses {event}: {got.message}"]
    if got.accepted and not want.accepted:
        return [f"only kube-apiserver refuses {event}: {want.message}"]
    return []


def _access(want: Outcome, got: Outcome) -> list[str]:
    unequal = (request for request in want.access if want.access[request] != got.access.get(request))
    return [f"{request}: {want.access[request]} but {got.access.get(request)}" for request in unequal]
