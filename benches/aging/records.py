"""The file of a run. Each record is appended as a line of JSON, so that a run that was cut off can still be read."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

Figures = dict[str, float]


class Curve(NamedTuple):
    key: str
    title: str
    # A rise below this share of the level is noise, however smooth the curve is.
    tolerance: float
    # Whether it grows and collapses in periods that can be as long as half of a run.
    is_sawtooth: bool = False


CURVES = [
    Curve("front_end_mb", "memory of the front-end, MB", 0.03),
    Curve("members_mb", "memory of all members, MB", 0.05),
    Curve("disk_mb", "disk of all members, MB", 0.1, is_sawtooth=True),
    Curve("descriptors", "file descriptors", 0.05, is_sawtooth=True),
    Curve("series", "metric series", 0.01),
    Curve("cpu_ms_per_pod", "CPU time per Pod, ms", 0.15),
    Curve("front_end_idle_percent", "idle front-end, % of a core", 0.15),
    Curve("member_idle_percent", "busiest idle member, % of a core", 0.15),
]


@dataclass
class Run:
    system: str
    # The idle figures before the first cycle.
    baseline: Figures
    samples: list[Figures]
    # Of the early data and then of the final data. Empty if the run was cut off.
    restarts: list[Figures]

    def points(self, key: str) -> list[tuple[float, float]]:
        return [(sample["pods"], sample[key]) for sample in self.samples]


def append(file: Path, **record: object) -> None:
    with file.open("a") as lines:
        lines.write(json.dumps(record) + "\n")


def read(file: Path) -> Run:
    *lines, _unfinished = file.read_text().split("\n")
    records = [json.loads(line) for line in lines]
    samples = [record["sample"] for record in records if "sample" in record]
    if not samples:
        raise ValueError(f"{file} has no samples")
    return Run(records[0]["system"], records[0]["baseline"], samples, records[-1].get("restarts", []))
