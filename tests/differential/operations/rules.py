"""Evaluates Prometheus rules with promtool, as if the traffic between two scrapes went on unchanged."""

import json
import re
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from ...support.testbed import SetupError
from .metrics import Sample, samples

# An alert with a longer `for` is compared while it is pending.
MINUTES = 24
SCRAPE_SECONDS = 30
SCRAPES = MINUTES * 60 // SCRAPE_SECONDS
TARGET_LABELS = {"job": "apiserver", "instance": "server"}


@dataclass(frozen=True)
class Rules:
    file: Path  # A rule file of Prometheus, or a PrometheusRule in YAML.
    promtool: str

    def alerts(self, before: str, after: str) -> set[str]:
        """Returns the alerts that are firing or pending, each with its labels."""
        _, _, groups = self.file.read_text().rpartition("\nspec:\n")
        series = _series(before, after, names=set(re.findall(r"\w+", groups)))

        # promtool prints a query's result only if it is unexpected. This one is never empty, so the test always fails.
        query = {"expr": "ALERTS or vector(0)", "eval_time": f"{MINUTES}m", "exp_samples": []}
        test = {"interval": f"{SCRAPE_SECONDS}s", "input_series": series, "promql_expr_test": [query]}
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "rules.yaml").write_text(groups)
            file = Path(directory, "test.json")
            file.write_text(json.dumps({"rule_files": ["rules.yaml"], "evaluation_interval": "3m", "tests": [test]}))
            done = subprocess.run([self.promtool, "test", "rules", file], capture_output=True, text=True, check=False)

        output = done.stdout + done.stderr
        if "got:" not in output:
            raise SetupError(f"promtool has not evaluated {self.file}:\n{output}")
        return {name + "{" + labels for name, labels in re.findall(r'alertname="(.*?)", (.*?\})', output)}


def _series(before: str, after: str, names: set[str]) -> list[dict[str, str]]:
    """Gauges keep their later value, and all other series grow by their difference with every scrape."""
    gauges = set(re.findall(r"# TYPE (\w+) gauge", after))
    earlier = {_selector(sample): sample.value for sample in samples(before)}

    series = [{"series": _selector(Sample("up", {}, 1)), "values": f"1+0x{SCRAPES}"}]
    for sample in samples(after):
        if sample.name in names:
            selector = _selector(sample)
            step = 0 if sample.name in gauges else sample.value - earlier.get(selector, 0)
            series.append({"series": selector, "values": f"{sample.value:f}{step:+f}x{SCRAPES}"})
    return series


def _selector(sample: Sample) -> str:
    labels = ",".join(f'{name}="{value}"' for name, value in (sample.labels | TARGET_LABELS).items() if value)
    return f"{sample.name}{{{labels}}}"
