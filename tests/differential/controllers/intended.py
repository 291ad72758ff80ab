"""Recognizes the differences that intended.toml lists."""

import re
import tomllib
from pathlib import Path

from .state import Difference

LISTED = tomllib.loads(Path(__file__).with_suffix(".toml").read_text()).get("intended", [])


def reason(variant: str, difference: Difference) -> str:
    """Returns an empty string if the difference is not listed."""
    for entry in LISTED:
        if re.fullmatch(entry["variant"], variant) and re.fullmatch(entry["difference"], str(difference), re.DOTALL):
            return str(entry["reason"])
    return ""
