"""Polls a condition until a deadline."""

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")

# Long enough for a busy machine. A passing test never reaches it.
WAIT_SECONDS = 60
POLL_SECONDS = 0.02


class SetupError(Exception):
    """A server did not reach the state that a test or a benchmark needs."""


def until(
    what: str,
    condition: Callable[[], T | None],
    seconds: float = WAIT_SECONDS,
    *,
    interval: float = POLL_SECONDS,
    interval_max: float | None = None,
    details: Callable[[], str] = lambda: "",
) -> T:
    """Returns the first true value of `condition`, or raises a SetupError with the `details` after `seconds`.

    The interval doubles up to `interval_max`, if that is given. Otherwise it is constant, as a measurement needs it.
    """
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > deadline:
            raise SetupError(f"timed out after {seconds:g} s waiting for: {what}\n{details()}".rstrip())

        time.sleep(interval)
        if interval_max:
            interval = min(interval * 2, interval_max)
    return found


def until_none(
    what: str,
    find_problems: Callable[[], Sequence[object]],
    seconds: float = WAIT_SECONDS,
    *,
    interval: float = POLL_SECONDS,
) -> None:
    """Waits until `find_problems` returns nothing, and otherwise fails with what it has returned last."""
    problems: Sequence[object] = []

    def is_solved() -> bool:
        nonlocal problems
        problems = find_problems()
        return not problems

    until(what, is_solved, seconds, interval=interval, details=lambda: "\n".join(map(str, problems)))
