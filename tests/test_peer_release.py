"""Tests benches/peer_release.py against a local server with the layout of the official ones."""

import functools
import hashlib
import http.server
import io
import os
import platform
import subprocess
import sys
import tarfile
import tempfile
import threading
import unittest
from pathlib import Path

BENCHES = Path(__file__).resolve().parent.parent / "benches"
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
SERVERS = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"]


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@unittest.skipUnless(sys.platform == "linux" and ARCHITECTURE, "the peer is not downloaded for this system")
class Downloads(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.site, self.tools = Path(directory.name, "site"), Path(directory.name, "tools")
        self.kubernetes = self.site / f"v1.37.4/bin/linux/{ARCHITECTURE}"
        self.kubernetes.mkdir(parents=True)
        for name in SERVERS:
            (self.kubernetes / name).write_text(name)
            (self.kubernetes / f"{name}.sha256").write_text(hashlib.sha256(name.encode()).hexdigest())
        self.publish_etcd(["etcd", "etcdctl", "etcdutl"])

        handler = functools.partial(QuietHandler, directory=self.site)
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"

    def publish_etcd(self, programs):
        stem = f"etcd-v3.7.0-linux-{ARCHITECTURE}"
        self.archive = self.site / f"v3.7.0/{stem}.tar.gz"
        self.archive.parent.mkdir(exist_ok=True)
        with tarfile.open(self.archive, "w:gz") as archive:
            for name in programs:
                member = tarfile.TarInfo(f"{stem}/{name}")
                member.size = len(name)
                archive.addfile(member, io.BytesIO(name.encode()))
        checksum = hashlib.sha256(self.archive.read_bytes()).hexdigest()
        self.archive.with_name("SHA256SUMS").write_text(f"{'0' * 64}  other.zip\n{checksum}  {self.archive.name}\n")

    def programs_of_benchmarks(self, version):
        variables = {
            "PEER_RELEASE": version,
            "KUBERNETES_DOWNLOADS": self.url,
            "ETCD_DOWNLOADS": self.url,
            "KUORUM_TOOLS": str(self.tools),
            "no_proxy": "127.0.0.1",
        }
        command = [sys.executable, "-B", "-c", "import peer; print(peer.APISERVER, peer.ETCD, sep='\\n')"]
        environment = os.environ | variables
        return subprocess.run(command, cwd=BENCHES, env=environment, capture_output=True, text=True, check=False)

    def assert_refused(self, problem, version="1.37.4"):
        result = self.programs_of_benchmarks(version)
        self.assertEqual(result.returncode, 1)
        self.assertIn(problem, result.stderr.splitlines()[-1])
        self.assertEqual(list(self.tools.glob("*")), [])

    def test_a_release_is_downloaded_once(self):
        directory = self.tools / "peer-1.37.4"
        for _ in range(2):
            result = self.programs_of_benchmarks("1.37.4")
            self.assertEqual(result.stdout.splitlines(), [f"{directory}/kube-apiserver", f"{directory}/etcd"], result)
            self.archive.unlink(missing_ok=True)
        for name in [*SERVERS, "etcd", "etcdctl", "etcdutl"]:
            self.assertEqual((directory / name).read_text(), name)
            self.assertTrue(os.access(directory / name, os.X_OK))

    def test_nothing_is_kept_of_a_release_with_a_wrong_or_missing_file(self):
        self.publish_etcd(["etcd"])
        self.assert_refused("has no program etcdctl")
        self.archive.write_text("changed")
        self.assert_refused(".tar.gz does not have the checksum")
        (self.kubernetes / "kube-scheduler.sha256").write_text("")
        self.assert_refused("kube-scheduler does not have the checksum")
        (self.kubernetes / "kube-apiserver").unlink()
        self.assert_refused("kube-apiserver: HTTP Error 404")

    def test_a_version_is_a_known_release(self):
        self.assert_refused("is not the number of a release", "1.37")
        self.assert_refused("the etcd of 1.99.0 is unknown", "1.99.0")


if __name__ == "__main__":
    unittest.main()
