"""The install script, the envtest index and the lists of a release, from a server on loopback.

`make release-test` names a release in RELEASE_UNDER_TEST. Otherwise, one is packed from the binary under test.
"""

import functools
import hashlib
import http.server
import json
import os
import shutil
import tarfile
import tempfile
import threading
import unittest
from pathlib import Path

import yaml
from support import KUORUM, ROOT, Case, get, issue, run

MIRROR = "http://127.0.0.1:8080"
INDEX = "envtest-releases.yaml"
ARCHITECTURE = run("dpkg", "--print-architecture")


@functools.cache
def release():
    if "RELEASE_UNDER_TEST" in os.environ:
        return Path(os.environ["RELEASE_UNDER_TEST"])
    directory = Path(tempfile.mkdtemp()) / "release"
    unittest.addModuleCleanup(shutil.rmtree, directory.parent)
    quick = {"DPKG_DEB_COMPRESSOR_TYPE": "none", "GZIP": "-1"}
    run(ROOT / "deploy/release/archives", directory, f"{MIRROR}/", KUORUM, env=os.environ | quick)
    return directory


class Handler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class Mirrored(Case):
    """Serves links to the release's files, so that a test can replace some."""

    def setUp(self):
        super().setUp()
        self.served = self.dir / "served"
        shutil.copytree(release(), self.served, copy_function=os.symlink)
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 8080), functools.partial(Handler, directory=self.served))
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.environment = os.environ | {"no_proxy": "127.0.0.1"}

    def replace(self, name, text):
        (self.served / name).unlink()
        (self.served / name).write_text(text)


class Pack(Case):
    """Runs the step in a repository of its own, with mocks for the scripts that it starts."""

    def setUp(self):
        super().setUp()
        self.checkout = self.dir / "checkout"
        shutil.copytree(ROOT / "deploy/release", self.checkout / "deploy/release")
        self.inside("git", "init")
        self.commit("bin/uname", script="echo x86_64")
        self.commit("deploy/scripts/setup")

    def commit(self, *files, script=""):
        for file in (self.checkout / name for name in files):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"#!/bin/sh\n{script}\n")
            file.chmod(0o755)
        self.inside("git", "add", ".")
        self.inside("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "Change")
        return self.inside("git", "rev-parse", "HEAD")

    def inside(self, *command, code=0):
        variables = {"BASE_URL": MIRROR, "IMAGE": "example.com/kuorum", "CARGO_TARGET_DIR": self.dir}
        path = f"{self.checkout}/bin:{os.environ['PATH']}"
        return run(*command, code=code, cwd=self.checkout, env=variables | {"PATH": path})

    def pack(self, compiled_from, *variables, binaries=("amd64", "arm64")):
        (self.dir / "cross").mkdir(exist_ok=True)
        for architecture in binaries:
            (self.dir / f"cross/kuorum-{architecture}").touch(0o755)
            (self.dir / f"cross/kuorum-{architecture}.commit").write_text(f"{architecture} {compiled_from}\n")
        return self.inside("env", *variables, "deploy/release/build", "pack", code=1)

    def test_arm64_is_left_out_only_on_request(self):
        compiled = self.commit("deploy/release/with-toolchain", script='echo "$@"; exit 1')
        pack = functools.partial(self.pack, compiled, binaries=["amd64"])
        self.assertIn("kuorum-arm64 is missing", pack())
        self.assertEqual(pack("ARCHITECTURES=amd64").split()[-2:], [MIRROR, f"{self.dir}/cross/kuorum-amd64"])
        self.assertIn("ARCHITECTURES must be", pack("ARCHITECTURES=arm64"))

    def test_binaries_must_be_of_the_same_sources(self):
        compiled = self.commit("deploy/release/with-toolchain", script="echo packing; exit 1")

        self.commit("docs/a.md", "benches/results.json", "deploy/helm/a", "deploy/release/image")
        self.commit("tests/a.rs", "raft/tests/a.rs", "raft/src/tests.rs")
        self.assertEqual(self.pack(compiled), "packing")
        self.assertIn("unknown commit", self.pack("1" * 40))
        inputs = "Cargo.lock", "raft/src/lib.rs", "storage/metrics.tsv", "deploy/release/toolchain.txt"
        self.commit(*inputs)
        self.assertCountEqual(self.pack(compiled).splitlines()[1:], inputs)


class Lists(unittest.TestCase):
    def test_every_file_has_a_checksum(self):
        checked = run("sha256sum", "--check", "SHA256SUMS", cwd=release()).splitlines()
        self.assertCountEqual(checked, [f"{name}: OK" for name in os.listdir(release()) if name != "SHA256SUMS"])

    def test_the_licences_cover_what_is_linked(self):
        text = (release() / "THIRD-PARTY-LICENSES.txt").read_text()
        for component in "\ntokio ", "with RocksDB", "jemalloc/COPYING", "liblz4/lib/LICENSE", "libstdc++":
            self.assertTrue(component in text, component)
        self.assertFalse("\nproptest " in text, "only tests depend on it")
        package = next(release().glob(f"*_{ARCHITECTURE}.deb"))
        self.assertIn("doc/kuorum/THIRD-PARTY-LICENSES.txt", run("dpkg", "--contents", package))

    def test_a_binary_with_other_libraries_is_rejected(self):
        check = ROOT / "deploy/package/glibc-version"
        self.assertRegex(run(check, "/bin/true"), r"^2\.\d+$")
        self.assertIn("libcurl", run(check, shutil.which("curl"), code=1))


class InstallScript(Mirrored):
    def setUp(self):
        super().setUp()
        self.installed = self.dir / "my programs/kuorum"
        self.installed.parent.mkdir()
        self.installed.write_text("the previous version")
        self.tarball = next(release().glob(f"kuorum_*_{ARCHITECTURE}.tar.gz")).name
        self.environment["KUORUM_INSTALL_DIR"] = str(self.installed.parent)
        if "RELEASE_UNDER_TEST" in os.environ:
            self.environment["KUORUM_BASE_URL"] = MIRROR

    def install(self, code=0):
        printed = run("sh", input=get(f"{MIRROR}/install.sh")[1], env=self.environment, code=code)
        self.assertEqual(os.listdir(self.installed.parent), ["kuorum"])
        return printed

    def assert_fails(self, message):
        self.assertRegex(self.install(code=1), message)
        self.assertEqual(self.installed.read_text(), "the previous version")

    def test_it_replaces_the_binary(self):
        self.assertIn(f'export PATH="{self.installed.parent}:', self.install())
        self.assertEqual(run(self.installed, "--version"), run(KUORUM, "--version"))

    def test_a_corrupt_download(self):
        self.replace(self.tarball, "corrupt")
        self.assert_fails("checksum .* does not match")

    def test_a_missing_checksum(self):
        self.replace("SHA256SUMS", "")
        self.assert_fails("checksum .* does not match")

    def test_it_selects_the_platform(self):
        for tarball in self.served.glob("kuorum_*.tar.gz"):
            tarball.unlink()
        uname = self.dir / "uname"
        uname.touch(0o755)
        self.environment["PATH"] = f"{self.dir}:{os.environ['PATH']}"
        for platform, message in {
            "Linux x86_64": "cannot download kuorum_.*_amd64",
            "Linux aarch64": "cannot download kuorum_.*_arm64",
            "Darwin arm64": "no binary for Darwin arm64",
        }.items():
            uname.write_text(f"#!/bin/sh\necho {platform}\n")
            self.assert_fails(message)


class Envtest(Mirrored):
    def setUp(self):
        super().setUp()
        self.releases = yaml.safe_load((release() / INDEX).read_text())["releases"]
        self.archives = {name: entry for archives in self.releases.values() for name, entry in archives.items()}

    def download(self, version):
        """Uses setup-envtest if it is installed. Otherwise, unpacks as it does: regular files, into one directory."""
        directory = self.dir / version
        if shutil.which("setup-envtest"):
            for name, entry in self.archives.items():
                entry["selfLink"] = f"{MIRROR}/{name}"
            self.replace(INDEX, yaml.dump({"releases": self.releases}))
            flags = f"--index={MIRROR}/{INDEX}", f"--bin-dir={directory}", "--print=path"
            return Path(run("setup-envtest", "use", version[1:].rpartition(".")[0], *flags, env=self.environment))
        directory.mkdir()
        with tarfile.open(release() / f"envtest-{version}-linux-{ARCHITECTURE}.tar.gz") as archive:
            for member in filter(tarfile.TarInfo.isreg, archive):
                path = directory / Path(member.name).name
                path.write_bytes(archive.extractfile(member).read())
                path.chmod(member.mode & 0o555)
        return directory

    def test_the_index_lists_every_archive(self):
        self.assertCountEqual(self.archives, [path.name for path in release().glob("envtest-*.tar.gz")])
        for name, entry in self.archives.items():
            self.assertEqual(entry["hash"], hashlib.sha512((release() / name).read_bytes()).hexdigest())
            base_url = entry["selfLink"].removesuffix(f"/{name}")
            self.assertIn(f"'{base_url}'", (release() / "install.sh").read_text())

    def test_the_index_lists_every_served_version(self):
        minors = [int(version.split(".")[1]) for version in self.releases]
        self.assertCountEqual(minors, range(min(minors), max(minors) + 1))
        for minor in min(minors) - 1, max(minors) + 1:
            run(KUORUM, "assets", self.assets, f"--emulated-version=1.{minor}", code=2)

    def test_each_archive_serves_its_version(self):
        server, ca, admin = "https://localhost:6443", self.dir / "ca", self.dir / "admin"
        issue(ca, "/CN=ca")
        issue(admin, "/O=system:masters/CN=admin", ca)
        flags = "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={self.dir}", f"--client-ca-file={ca}.crt"
        for version in self.releases:
            self.assets = self.download(version)
            store = self.start("etcd", f"--data-dir={self.dir}/data-{version}")
            self.wait_for(store, "http://127.0.0.1:2379/health")
            front_end = self.start("kube-apiserver", "--bind-address=127.0.0.1", *flags)
            self.wait_for(front_end, f"{server}/readyz")
            kubectl = functools.partial(self.kubectl, server, self.dir / "apiserver", admin)
            self.assertEqual(json.loads(kubectl("get --raw /version"))["gitVersion"].split("+")[0], version)
            kubectl("create namespace tested")
            for process in front_end, store:
                process.terminate()
                self.assertEqual(process.wait(60), 0)

    def test_kubectl_is_taken_from_the_path(self):
        assets = self.download(max(self.releases))
        for program in "grep", "echo":
            (self.dir / program).symlink_to(shutil.which(program))
        environment = {"PATH": f"{assets}:{self.dir}"}
        self.assertIn("put one on the PATH", run(assets / "kubectl", env=environment, code=127))
        (self.dir / "echo").rename(self.dir / "kubectl")
        self.assertEqual(run(assets / "kubectl", "get", "pods", env=environment), "get pods")


if __name__ == "__main__":
    unittest.main()
