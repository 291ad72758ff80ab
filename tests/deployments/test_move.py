"""`kuorum check` and `move to-kuorum --dry-run` on the manifests and certificates of the real kubeadm.

etcd and kube-apiserver run with the manifests' flags. There is no kubelet, so a mock of kubectl runs the pods.
"""

import json
import os
import unittest
from pathlib import Path

import yaml
from support import KUORUM, ROOT, Case, run

TOOLS = Path(os.environ["KUORUM_TOOLS"])
KUBEADM = TOOLS / "kubernetes/bin/kubeadm"
NODE = "cp-1"
ADDRESS = "10.99.0.1"
# Debian's etcd is older than kubeadm's.
NEWER_ETCD_FLAGS = ("--feature-gates=", "--watch-progress-notify-interval=")


class Move(Case):
    def setUp(self):
        super().setUp()
        self.kubernetes = self.dir / "etc/kubernetes"
        self.run_kubeadm()
        self.install_programs()

        etcd_flags = [flag for flag in self.flags("etcd") if not flag.startswith(NEWER_ETCD_FLAGS)]
        self.start(TOOLS / "debian-etcd/usr/bin/etcd", *etcd_flags)
        apiserver = self.start(TOOLS / "kubernetes/bin/kube-apiserver", *self.flags("kube-apiserver"))
        self.wait_for(apiserver, f"https://{ADDRESS}:6443/readyz")

    def run_kubeadm(self):
        (self.dir / "kubeadm.yaml").write_text(f"""
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {ADDRESS}}}
nodeRegistration: {{name: {NODE}}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {run(KUBEADM, "version", "--output=short")}
""")
        for phase in "certs all", "kubeconfig admin", "etcd local", "control-plane all":
            run(KUBEADM, "init", "phase", *phase.split(), "--rootfs", self.dir, "--config=/kubeadm.yaml")
        for manifest in (self.kubernetes / "manifests").iterdir():
            manifest.write_text(manifest.read_text().replace("=/", f"={self.dir}/"))

    def install_programs(self):
        (self.assets / "kuorum").symlink_to(KUORUM)
        (self.assets / "kubeadm").symlink_to(KUBEADM)
        kubectl = self.assets / "kubectl"
        kubectl.unlink(missing_ok=True)
        kubectl.write_text(f"""#!/bin/sh
case "$*" in
*" get pods "*) echo {NODE} ;;
*" run "*)
    while [ "$1" != -- ]; do shift; done
    if env "$@" >{self.dir}/pod.log 2>&1; then echo Succeeded; else echo Failed; fi >{self.dir}/pod.phase ;;
*" get pod "*) cat {self.dir}/pod.phase ;;
*" logs "*) cat {self.dir}/pod.log ;;
*" delete pod "*) ;;
*" configmap kubeadm-config "*) echo '{{"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration"}}' ;;
*) exec {os.environ["KUBECTL"]} "$@" ;;
esac
""")
        kubectl.chmod(0o755)

    def flags(self, component):
        manifest = yaml.safe_load((self.kubernetes / f"manifests/{component}.yaml").read_text())
        return manifest["spec"]["containers"][0]["command"][1:]

    def add_flag(self, flag, component="kube-apiserver"):
        path = self.kubernetes / f"manifests/{component}.yaml"
        manifest = yaml.safe_load(path.read_text())
        manifest["spec"]["containers"][0]["command"].append(flag)
        path.write_text(yaml.dump(manifest))

    def move(self, *arguments: str, code: int = 0) -> str:
        environment = {"KUBERNETES_DIR": str(self.kubernetes), "PATH": f"{self.assets}:{os.environ['PATH']}"}
        move = ROOT / "deploy/kubeadm/move"
        return run(move, *arguments, env=os.environ | environment, code=code)

    def dry_run(self, *options, code=0):
        return self.move("to-kuorum", "--dry-run", *options, code=code)

    def record_an_interrupted_move(self) -> None:
        """Lets the next move skip the replacement of the data, for which a kubelet would have to stop the servers."""
        self.dry_run()
        state = (self.kubernetes / "move.next").rename(self.kubernetes / "move")
        (state / "members").write_text(f"{NODE}=https://{ADDRESS}:2380\n")
        (state / "target").write_text("to-kuorum localhost/kuorum/etcd:1.0.0\n")
        (state / "started").touch()
        (state / "serving").touch()

    def test_the_move_does_not_turn_privileged_containers_on(self) -> None:
        old = self.kubernetes / "manifests/kube-apiserver.yaml"
        old.write_text(old.read_text().replace("--allow-privileged=true", "--profiling=false"))
        self.dry_run()
        self.assertNotIn("--allow-privileged", (self.kubernetes / "move.next/new/kube-apiserver.yaml").read_text())

    def test_a_move_and_a_rollback_keep_the_mode_of_a_manifest_and_the_link_to_it(self) -> None:
        link = self.kubernetes / "manifests/kube-apiserver.yaml"
        file = link.rename(self.dir / "managed.yaml")
        link.symlink_to("../../../managed.yaml")
        file.chmod(0o640)
        self.record_an_interrupted_move()

        for arguments, is_moved in (["to-kuorum"], True), (["rollback", "--discard-writes"], False):
            # Stopping a pod removes its manifest.
            link.unlink()
            self.move(*arguments)
            self.assertEqual(link.resolve(), file)
            self.assertEqual(file.stat().st_mode & 0o777, 0o640)
            self.assertEqual("--reported-version" in self.flags("kube-apiserver"), is_moved)

    def test_the_compaction_interval_becomes_the_retention_unless_it_is_zero(self) -> None:
        member = self.kubernetes / "move.next/new/etcd.yaml"
        self.add_flag("--etcd-compaction-interval=0s")
        self.dry_run()
        self.assertNotIn("--auto-compaction-retention", member.read_text())

        self.add_flag("--etcd-compaction-interval=30m")
        self.assertIn("set --auto-compaction-retention=30m on every member", self.dry_run())
        self.assertIn("--auto-compaction-retention=30m", member.read_text())

    def test_the_retention_overrides_a_zero_but_is_no_count_of_revisions(self) -> None:
        member = self.kubernetes / "move.next/new/etcd.yaml"
        self.add_flag("--etcd-compaction-interval=30m")
        self.add_flag("--auto-compaction-retention=0", "etcd")
        self.dry_run()
        self.assertRegex(member.read_text(), r"retention=0\s+- --auto-compaction-retention=30m")

        self.add_flag("--auto-compaction-mode=revision", "etcd")
        self.dry_run()
        self.assertNotIn("--auto-compaction-retention=30m", member.read_text())

    def test_a_move_writes_the_retention_and_a_rollback_removes_it(self) -> None:
        retention = "--auto-compaction-retention=30m"
        patches = self.kubernetes / "patches"
        original_flags = self.flags("etcd")
        self.add_flag("--etcd-compaction-interval=30m")
        self.record_an_interrupted_move()

        self.move("to-kuorum")
        self.assertEqual(self.flags("etcd"), [retention, *original_flags])
        self.assertIn(retention, (patches / "etcd-kuorum+json.yaml").read_text())

        self.move("rollback", "--discard-writes")
        self.assertEqual(self.flags("etcd"), original_flags)
        self.assertEqual(list(patches.iterdir()), [])

    def test_only_a_blocker_stops_the_move(self):
        report = json.loads(run(KUORUM, "check", self.kubernetes / "manifests", "--write-out=json"))
        self.assertEqual(report["blockers"], 0)
        self.assertIn("The cluster can be moved", self.dry_run())

        self.add_flag("--feature-gates=KMSv1=true")
        self.assertIn("has found a blocker", self.dry_run(code=1))
        overridden = self.dry_run("--ignore-blockers")
        self.assertIn("KMSv1", overridden)
        self.assertIn("The cluster can be moved", overridden)

        self.add_flag("--teleport")
        self.assertIn("cannot run the command of kube-apiserver", self.dry_run("--ignore-blockers", code=1))


if __name__ == "__main__":
    unittest.main()
