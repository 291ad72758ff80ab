"""Fills a store once, and keeps it as a snapshot for each server.

Writing millions of objects through the API would take most of an hour. They go into a snapshot of etcd instead, and
`kuorum ctl snapshot import` converts that one.
"""

import json
import logging
import os
import shutil
import subprocess
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from production.flags import encryption_flag
from servers import KUORUM, RELEASE, Cluster, duration, run
from testbed import SetupError

from large.population import Population, large_job_pods
from large.templates import Author, Templates

GENERATOR = Path(os.environ.get("KUORUM_ETCD_SNAPSHOT", RELEASE / "kuorum-etcd-snapshot"))
NAMESPACE_CONTROLLERS = "serviceaccount-controller,root-ca-certificate-publisher-controller"

log = logging.getLogger(__name__)


@dataclass
class Contents:
    pods: int
    objects: int = 0
    json_bytes: int = 0


@dataclass
class Snapshots:
    """A directory with the same objects for kuorum and for etcd, and the keys that belong to them."""

    directory: Path

    @staticmethod
    def of(pods: int, parent: Path) -> "Snapshots":
        """Returns those of an earlier run, or makes them."""
        snapshots = Snapshots(parent.absolute() / f"{pods}-pods")
        if not snapshots.contents_file.exists():
            snapshots.fill(pods)
        return snapshots

    @property
    def kuorum(self) -> Path:
        return self.directory / "kuorum.db"

    @property
    def etcd(self) -> Path:
        return self.directory / "etcd.db"

    @property
    def contents_file(self) -> Path:
        """Is written last, and thus marks a complete directory."""
        return self.directory / "contents.json"

    def contents(self) -> Contents:
        return Contents(**json.loads(self.contents_file.read_text()))

    def profile(self, cluster_directory: Path) -> list[str]:
        """Each namespace has the CA in a ConfigMap, and the controllers would rewrite all of them for another CA."""
        shutil.copytree(self.directory / "pki", cluster_directory / "pki")
        return [f"--encryption-provider-config={self.directory}/encryption.json"]

    def fill(self, pods: int) -> None:
        log.info("filling %s", self.directory)
        if self.directory.exists():
            shutil.rmtree(self.directory)
        self.directory.mkdir(parents=True)
        contents = self.write_etcd(Population(self.write_templates(pods), pods))

        began = time.monotonic()
        run(KUORUM, "ctl", "snapshot", "import", self.etcd, self.kuorum, encryption_flag(self.directory))
        log.info("the import of %d objects from etcd took %s", contents.objects, duration(time.monotonic() - began))
        self.contents_file.write_text(json.dumps(asdict(contents)))

    def write_templates(self, pods: int) -> Templates:
        with Cluster(members=1, profile=lambda _: [], controllers=NAMESPACE_CONTROLLERS) as cluster:
            shutil.copytree(cluster.directory / "pki", self.directory / "pki")
            return Author(cluster).templates(large_job_pods(pods))

    def write_etcd(self, population: Population) -> Contents:
        contents = Contents(population.pods)
        with subprocess.Popen([GENERATOR, self.etcd], stdin=subprocess.PIPE, text=True) as generator:
            assert generator.stdin
            for plural, text in population:
                generator.stdin.write(f"{plural} {text}\n")
                contents.objects += 1
                contents.json_bytes += len(text)

        if generator.returncode:
            raise SetupError(f"{GENERATOR.name} exited with {generator.returncode}")
        return contents
