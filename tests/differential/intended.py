"""Recognizes the differences that intended.toml lists."""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from .compare import Differences
from .pair import Exchange


@dataclass(frozen=True)
class Intended:
    reason: str
    aspects: list[str]
    difference: str
    request: str = ""
    reference: str = ""

    def covers(self, exchange: Exchange, aspect: str, difference: str) -> bool:
        return bool(
            aspect in self.aspects
            and re.search(self.difference, difference)
            and re.search(self.request, str(exchange.request))
            and re.search(self.reference, exchange.reference.body.decode(errors="replace"))
        )


LISTED = [Intended(**entry) for entry in tomllib.loads(Path(__file__).with_suffix(".toml").read_text())["intended"]]


def classify(exchange: Exchange, listed: list[Intended] = LISTED) -> tuple[Differences, set[str]]:
    """Returns the differences that are not listed, and the reasons for the others."""
    unlisted: Differences = {}
    reasons = set()
    for aspect, differences in exchange.differences.items():
        for difference in differences:
            if entry := next((entry for entry in listed if entry.covers(exchange, aspect, difference)), None):
                reasons.add(entry.reason)
            else:
                unlisted.setdefault(aspect, []).append(difference)
    return unlisted, reasons
