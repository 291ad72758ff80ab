"""A release on Debian 11, in a container engine, and on an emulated arm64. Only `make release-test` runs this."""

import contextlib
import functools
import json
import os
import subprocess
import time
import unittest
from pathlib import Path

from support import BALANCER, KUORUM, ROOT, Case, run, until

# isort: split
from testbed import KuorumStack  # `support` puts it on the path.

RELEASE = Path(os.environ["RELEASE_UNDER_TEST"])
TOOLS = Path(os.environ["KUORUM_TOOLS"])
VERSION = run(KUORUM, "--version").split()[1]
IMAGE_ARCHIVE = RELEASE / f"kuorum_{VERSION}.oci.tar"
KUBECTL = "kubectl --kubeconfig /tmp/kuorum-data/kubeconfig"


class InContainer(Case):
    def start_container(self, *arguments):
        container = run("docker", "run", "--detach", "--network=none", "--workdir=/tmp", *arguments).split()[0]
        self.addCleanup(run, "docker", "rm", "--force", container)
        self.shell = ["docker", "exec", container, "bash", "-eo", "pipefail", "-c"]

    def inside(self, script):
        return run(*self.shell, script)

    def wait_inside(self, script):
        until(script, lambda: subprocess.run([*self.shell, script], capture_output=True, check=False).returncode == 0)

    def assert_serves(self):
        self.wait_inside(f"{KUBECTL} get namespace default")
        self.assertEqual(self.inside(f"{KUBECTL} create configmap tested"), "configmap/tested created")


class Debian11(InContainer):
    def setUp(self):
        server = "busybox", "httpd", "-f", "-p", "127.0.0.1:80", "-h", "/release"
        self.start_container(f"--volume={RELEASE}:/release:ro", "kuorum-test-release:bullseye", *server)
        self.wait_inside("curl -f http://127.0.0.1/SHA256SUMS")

    def test_the_install_script(self):
        started = time.monotonic()
        self.inside("curl -fsSL http://127.0.0.1/install.sh | KUORUM_BASE_URL=http://127.0.0.1 sh")
        self.inside("kuorum dev &>log &")
        self.assert_serves()
        print(f"{time.monotonic() - started:.1f} s from the install script to kubectl's response")

    def test_undo(self):
        self.inside("KUORUM_BASE_URL=http://127.0.0.1 sh /release/install.sh; kuorum dev &>log &")
        self.assert_serves()
        self.inside(f"{KUBECTL} create namespace shop; {KUBECTL} create deployment web --image=nginx -n shop")
        self.inside(f"{KUBECTL} delete namespace shop")
        self.inside("KUBECONFIG=$PWD/kuorum-data/kubeconfig kuorum ctl recover --namespace shop --yes")
        self.assertEqual(self.inside(f"{KUBECTL} get deployments -n shop -o name"), "deployment.apps/web")

    def test_the_install_script_with_wget_and_without_root(self):
        self.inside("rm /usr/bin/curl; ln -s /bin/busybox /usr/bin/wget; useradd --create-home user")
        self.inside("su - user -c 'KUORUM_BASE_URL=http://127.0.0.1 sh /release/install.sh'")
        self.assertIn(VERSION, self.inside("/home/user/.local/bin/kuorum --version"))

    def test_the_package(self):
        self.inside("dpkg --install /release/*_amd64.deb; kuorum dev &>log &")
        self.assert_serves()


class Image(InContainer):
    def describe(self, image):
        """Returns what manifests rely on."""
        config = json.loads(run("docker", "inspect", image))[0]["Config"]
        script = "id; echo ~ $PATH; stat -c '%N %U:%G %a' /data /var/lib/kuorum /tmp /usr/local/bin/*"
        files = run("docker", "run", "--rm", "--network=none", "--entrypoint=sh", image, "-ec", script)
        return files, [config[key] for key in ("User", "WorkingDir", "Entrypoint", "Cmd", "StopSignal", "ExposedPorts")]

    def test_amd64_serves_and_matches_the_dockerfile(self):
        image, reference = "kuorum-test-release:loaded", "kuorum-test-release:built"
        run("skopeo", "copy", f"oci-archive:{IMAGE_ARCHIVE}", f"docker-archive:{self.dir}/image.tar:{image}")
        run("docker", "load", "--input", self.dir / "image.tar")
        self.addCleanup(run, "docker", "rmi", image)
        self.start_container(f"--volume={os.environ['KUBECTL']}:/usr/bin/kubectl:ro", image, "dev")
        self.assert_serves()
        self.inside("awk /CERTIFICATE/ /etc/ssl/certs/ca-certificates.crt | grep -c BEGIN")

        run(ROOT / "deploy/docker/build", env=os.environ | {"KUORUM_IMAGE": reference})
        self.addCleanup(run, "docker", "rmi", reference)
        self.assertEqual(self.describe(image), self.describe(reference))

    def test_the_chart_refers_to_it(self):
        index = json.loads(run("tar", "-xOf", IMAGE_ARCHIVE, "index.json"))
        name = index["manifests"][0]["annotations"]["io.containerd.image.name"]
        self.assertIn(name, run(TOOLS / "helm/bin/helm", "template", RELEASE / f"kuorum-{VERSION}.tgz"))


@unittest.skipUnless("arm64" in (RELEASE / "SHA256SUMS").read_text(), "the release was built without arm64")
class Arm64(Case):
    def unpack(self, archive):
        run("tar", "-C", self.dir, "-xf", archive)

    def setUp(self):
        super().setUp()
        self.unpack(RELEASE / f"kuorum_{VERSION}_arm64.tar.gz")
        self.binary = self.dir / f"kuorum_{VERSION}_arm64/bin/kuorum"

    @contextlib.contextmanager
    def three_members(self, binary):
        """Starts a cluster, always in the same directory, and compares the members' data before it stops."""
        directory = self.dir / "cluster"
        with KuorumStack(binary, directory=directory) as stack:
            stack.base_port = BALANCER
            stack.environment["KUORUM_READY_SECONDS"] = "600"
            stack.up()
            yield functools.partial(self.kubectl, stack.url("apiserver-1"), stack.pki / "ca", stack.pki / "admin")
            run(binary, "ctl", "--cluster-dir", directory, "hashkv", "--cluster")

    def test_a_cluster_moves_from_amd64_and_back(self):
        # The oldest supported glibc, on a CPU with only the first version of the architecture.
        sysroot = TOOLS / "release/aarch64-conda-linux-gnu/sysroot"
        emulated = self.dir / "emulated"
        emulated.write_text(f"#!/bin/sh\nexec qemu-aarch64 -cpu cortex-a53 -L '{sysroot}' '{self.binary}' \"$@\"\n")
        emulated.chmod(0o755)
        with self.three_members(KUORUM) as kubectl:
            kubectl("create configmap first --from-literal=writer=amd64")
        with self.three_members(emulated) as kubectl:
            self.assertEqual(json.loads(kubectl("get --raw /version"))["platform"], "linux/arm64")
            self.assertEqual(kubectl("get configmap first -o jsonpath={.data.writer}"), "amd64")
            kubectl("create configmap second --from-literal=writer=arm64")
        with self.three_members(KUORUM) as kubectl:
            self.assertEqual(kubectl("get configmap first second -o jsonpath={.items[*].data.writer}"), "amd64 arm64")

    def test_the_package_has_the_same_binary(self):
        package = RELEASE / f"kuorum_{VERSION}_arm64.deb"
        self.assertEqual(run("dpkg-deb", "--field", package, "Architecture"), "arm64")
        run("dpkg-deb", "--extract", package, self.dir / "package")
        run("cmp", self.binary, self.dir / "package/usr/bin/kuorum")

    def test_the_image_and_the_envtest_archive_run(self):
        run("skopeo", "--override-arch=arm64", "copy", f"oci-archive:{IMAGE_ARCHIVE}", f"oci:{self.dir}/layout:arm64")
        root = self.dir / "root"
        run("umoci", "raw", "unpack", "--image", f"{self.dir}/layout:arm64", root)
        self.unpack(max(RELEASE.glob("envtest-*-arm64.tar.gz")))
        for binary in root / "usr/local/bin/kuorum", self.dir / "controller-tools/envtest/kuorum":
            self.assertIn(VERSION, run("qemu-aarch64", "-L", root, binary, "--version"))
