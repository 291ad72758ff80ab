"""The .deb in a clean Debian with systemd: three members and a front-end from the units and the sample settings."""
import subprocess, tempfile, unittest
from pathlib import Path
from support import KUORUM, ROOT, run, until

# Docker mounts the container's own control groups read-only.
BOOT = "for m in $(findmnt -Rlno TARGET /sys/fs/cgroup); do mount -o remount,rw,bind $m; done; exec /lib/systemd/systemd"
SET_UP = """
cd /etc/kuorum
kuorum pki init --dir pki --member store-1=10.0.1.1 --member store-2=10.0.1.2 --member store-3=10.0.1.3
chown -R kuorum pki
cp /usr/share/kuorum/apiserver.yaml .
for n in 1 2 3; do
    ip address add 10.0.1.$n dev lo
    sed "/^initial-cluster/!{s/store-1/store-$n/; s/10.0.1.1/10.0.1.$n/}" /usr/share/kuorum/storage-store-1.yaml >storage-store-$n.yaml
done
systemctl enable --now kuorum-storage@store-{1,2,3} kuorum-apiserver
"""
CURL = "cd /etc/kuorum/pki; curl -sSf -m 20 --cacert ca.crt --cert admin.crt --key admin.key https://127.0.0.1:6443"
CTL = "cd /etc/kuorum/pki/store; kuorum ctl --cacert ca.crt --cert operator.crt --key operator.key --endpoints https://10.0.1.1:2379"


class Package(unittest.TestCase):
    def test_a_cluster_from_the_units(self):
        out = tempfile.TemporaryDirectory()
        self.addCleanup(out.cleanup)
        print(run(ROOT / "deploy/package/build", KUORUM, out.name))
        self.assertIn("/bin/kuorum\n", run("tar", "-tf", next(Path(out.name).glob("*.tar.gz"))))
        run(ROOT / "deploy/docker/make-base-images", "--for-package")
        container = run("docker", "run", "--detach", "--network=none", "--cgroupns=private", "--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN",
                        "--security-opt=apparmor=unconfined", "--tmpfs=/run", "--env=container=docker", f"--volume={out.name}:/dist:ro",
                        "kuorum-test-systemd:bookworm", "sh", "-c", BOOT).split()[0]
        self.addCleanup(run, "docker", "rm", "--force", container)
        shell = ["docker", "exec", container, "bash", "-ec"]
        inside = lambda script: run(*shell, script)
        wait_for = lambda script: until(script, lambda: subprocess.run([*shell, script], capture_output=True).returncode == 0)
        self.addCleanup(lambda: print(inside("journalctl --lines=30")))

        wait_for("systemctl is-active basic.target")
        inside("cd /dist; sha256sum --check SHA256SUMS; dpkg --install *.deb")
        inside("zgrep -q advertise /usr/share/man/man1/kuorum-storage.1.gz; . /usr/share/bash-completion/completions/kuorum; complete -p kuorum")
        inside(SET_UP)
        wait_for(f"{CURL}/readyz")
        inside(CURL + """/api/v1/namespaces --json '{"metadata": {"name": "kept"}}'""")
        wait_for(f"{CTL} hashkv --cluster")
        self.assertEqual(inside("stat -c %U:%a /var/lib/kuorum/*").split(), ["kuorum:700"] * 3)

        inside("kill -KILL $(systemctl show --value --property=MainPID kuorum-storage@store-{1,2,3})")
        wait_for(f"{CURL}/api/v1/namespaces/kept")
        self.assertEqual(inside("systemctl show --value --property=NRestarts kuorum-apiserver"), "0")

        inside("dpkg --purge kuorum; test -e /var/lib/kuorum/store-1/MEMBER")
        self.assertEqual(inside("systemctl list-units --no-legend --state=running,failed 'kuorum*'"), "")


if __name__ == "__main__":
    unittest.main()
