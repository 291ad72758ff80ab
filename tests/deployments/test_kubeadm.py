"""The files of deploy/kubeadm, on certificates with kubeadm's names and subjects. The test is the nodes' kubelet."""
import os, shutil, unittest
import yaml
from support import KUORUM, ROOT, Case, issue, run, until

FILES = ROOT / "deploy/kubeadm"
REPLACED = "example.com/kube-apiserver:v1.34.3"
NODES = {f"cp-{number}": f"10.99.0.{number}" for number in (1, 2, 3)}
# What kubeadm's own etcd.yaml has beyond ours.
KUBEADM_ETCD = """--client-cert-auth=true --peer-client-cert-auth=true --feature-gates=InitialCorruptCheck=true --snapshot-count=10000
    --watch-progress-notify-interval=5s --advertise-client-urls=https://{0}:2379 --initial-advertise-peer-urls=https://{0}:2380"""


class Kubeadm(Case):
    def certificates(self):
        pki = self.dir / "pki"
        for name in "ca", "etcd/ca", "front-proxy-ca", "sa":
            issue(pki / name, "/CN=" + name.replace("/", "-"))
        run("openssl", "pkey", "-in", pki / "sa.key", "-pubout", "-out", pki / "sa.pub")
        issue(pki / "apiserver-etcd-client", "/CN=kube-apiserver-etcd-client", pki / "etcd/ca")
        issue(pki / "apiserver-kubelet-client", "/O=kubeadm:cluster-admins/CN=kube-apiserver-kubelet-client", pki / "ca")
        issue(pki / "front-proxy-client", "/CN=front-proxy-client", pki / "front-proxy-ca")
        issue(pki / "super-admin", "/O=system:masters/CN=kubernetes-super-admin", pki / "ca")
        issue(pki / "scheduler", "/CN=system:kube-scheduler", pki / "ca")
        for node, address in NODES.items():
            own = shutil.copytree(pki, self.dir / node / "etc/kubernetes/pki")
            issue(own / "apiserver", "/CN=kube-apiserver", pki / "ca", f"IP:{address},IP:10.96.0.1")
            for name in "server", "peer":
                issue(own / "etcd" / name, f"/CN={node}", pki / "etcd/ca", f"IP:{address},IP:127.0.0.{node[-1]}")
        return pki

    def files_for_install(self, service_address="10.96.0.1"):
        pki = self.dir / "cp-1/etc/kubernetes/pki"
        issue(pki / "apiserver", "/CN=kube-apiserver", hosts=f"IP:{service_address}")
        (pki / "etcd").mkdir(exist_ok=True)
        for name in "etcd/server", "etcd/peer", "apiserver-etcd-client":
            (pki / f"{name}.crt").touch()

    def install(self, node, *flags, code=0):
        return run(FILES / "install", "--root", self.dir / node, "--name", node, *flags, *map("=".join, NODES.items()), code=code)

    def manifest(self, node, name):
        text = (self.dir / node / f"etc/kubernetes/manifests/{name}.yaml").read_text()
        return yaml.safe_load(text.replace("=/", f"={self.dir / node}/").replace("127.0.0.1", f"127.0.0.{node[-1]}"))

    def pod(self, node, name, *more):
        """The process, and the URLs of its probes."""
        container = self.manifest(node, name)["spec"]["containers"][0]
        probes = [{"scheme": "http", **container[kind + "Probe"]["httpGet"]} for kind in ("startup", "liveness", "readiness")]
        return self.start(*container["command"], *more), ["{scheme}://{host}:{port}{path}".format(**probe) for probe in probes]

    def test_three_nodes(self):
        pki, pods = self.certificates(), []
        for node, address in NODES.items():
            self.install(node)
            more = KUBEADM_ETCD.format(address).split() if node == "cp-2" else []
            patched = ["--reported-version", REPLACED] if node == "cp-2" else []
            pods += [self.pod(node, "etcd", *more), self.pod(node, "kube-apiserver", "--emulated-version=1.34", *patched)]
        for process, probes in pods:
            for url in probes:
                self.wait_for(process, url)

        def ask(node, user, arguments, code=0):
            return self.kubectl(f"https://{NODES[node]}:6443", pki / "ca", pki / user, arguments, code)

        def ctl(user, url="https://127.0.0.2:2379", code=0):
            return run(KUORUM, "ctl", "--endpoints", url, "--cacert", pki / "etcd/ca.crt",
                       "--cert", pki / f"{user}.crt", "--key", pki / f"{user}.key", "member", "list", code=code)

        ask("cp-1", "super-admin", f"create -f {self.dir}/cp-1/etc/kubernetes/manifests --dry-run=client --validate=strict")
        ask("cp-1", "super-admin", "create secret generic kept")
        ask("cp-2", "scheduler", "get nodes")
        version = ask("cp-2", "scheduler", "get --raw /version")
        self.assertIn('"v1.34.3+kuorum.', version)
        self.assertIn('"emulationMinor": "34"', version)
        self.assertIn("Forbidden", ask("cp-2", "scheduler", "get secrets", code=1))
        endpoints = "get endpointslice kubernetes -o jsonpath={..addresses[*]}"
        until("three endpoints", lambda: ask("cp-3", "super-admin", endpoints).split() == list(NODES.values()))
        self.assertIn("cp-3", ctl("apiserver-etcd-client"))
        ctl("super-admin", code=1)
        annotations = self.manifest("cp-2", "etcd")["metadata"]["annotations"]
        self.assertIn("cp-3", ctl("apiserver-etcd-client", annotations["kubeadm.kubernetes.io/etcd.advertise-client-urls"]))

        run(KUORUM, "pki", "revoke", "--dir", self.dir / "cp-2/etc/kubernetes/pki", pki / "scheduler.crt")
        status = ("curl", "-s", "-o/dev/null", "-w%{http_code}", "--cacert", pki / "ca.crt", "--cert", pki / "scheduler.crt",
                  "--key", pki / "scheduler.key", f"https://{NODES['cp-2']}:6443/api")
        until("the revocation", lambda: run(*status) == "401")

        for process, _ in pods[:2]:
            process.kill()
            process.wait()
        ask("cp-3", "super-admin", "label secret kept after=loss")

        # `kubeadm reset` empties /var/lib/etcd, and after `kubeadm upgrade` the manifest names no other member. The long
        # election timeout makes the member listen for as long as an overloaded machine needs.
        data = self.dir / "cp-1/var/lib/kuorum"
        self.assertTrue((data / "MEMBER").exists())
        run("find", f"{self.dir}/cp-1/var/lib/etcd/", "-mindepth", 1, "-delete")
        _, *flags = self.manifest("cp-1", "etcd")["spec"]["containers"][0]["command"]
        flags = [flag.split(",")[0] if flag.startswith("--initial-cluster=") else flag for flag in flags]
        self.assertIn("does not found a new one", run(self.assets / "etcd", *flags, "--election-timeout=30000", code=1))
        self.assertFalse((data / "MEMBER").exists())

    def test_configuration_and_patch_name_this_release(self):
        init, cluster = yaml.safe_load_all((FILES / "kubeadm.yaml").read_text())
        image = "{imageRepository}/etcd:{imageTag}".format(**cluster["etcd"]["local"])
        self.assertEqual(image, "localhost/kuorum/etcd:" + run(KUORUM, "--version").split()[1])
        (patch,) = (FILES / os.path.basename(init["patches"]["directory"])).glob("kube-apiserver*.yaml")
        manifest = (FILES / "kube-apiserver.yaml").read_text().replace("@IMAGE@", REPLACED)
        patched = run(os.environ["KUBECTL"], "patch", "--local", "-f-", "--type=json", "--patch-file", patch, "-oyaml", input=manifest)
        (container,) = yaml.safe_load(patched)["spec"]["containers"]
        self.assertEqual((container["image"], container["command"][-2:]), (image, ["--reported-version", REPLACED]))

    def test_the_ca_directories_of_the_host_are_mounted(self):
        self.files_for_install()
        fedora = ["/etc/pki/ca-trust", "/etc/pki/tls/certs"]
        for path in fedora:
            (self.dir / f"cp-1{path}").mkdir(parents=True)
        self.install("cp-1")
        spec = self.manifest("cp-1", "kube-apiserver")["spec"]
        mounts = {mount["name"]: mount["mountPath"] for mount in spec["containers"][0]["volumeMounts"] if mount["readOnly"]}
        self.assertEqual(mounts, {volume["name"]: volume["hostPath"]["path"] for volume in spec["volumes"]})
        self.assertCountEqual(mounts.values(), ["/etc/kubernetes/pki", "/etc/ssl/certs", *fedora])

    def test_refusals(self):
        self.assertIn("not among", self.install("other", code=1))
        self.assertIn("kubeadm init phase certs", self.install("cp-1", code=1))
        (self.dir / "cp-1/var/lib/etcd/member").mkdir(parents=True)
        self.assertIn("would start empty", self.install("cp-1", code=1))

    def test_the_service_range_is_that_of_the_certificate(self):
        for address, ranges in ("10.32.0.1", "10.33.0.0/12,fd00::/112"), ("fd00::1", "fd00::/112"), ("fd00::101", "fd00::100/120"):
            self.files_for_install(address)
            self.assertIn("lacks 10.96.0.1", self.install("cp-1", code=1))
            self.install("cp-1", "--service-cidr", ranges)
        self.assertIn("takes a range", self.install("cp-1", "--service-cidr", "10.96.0.0", code=1))

    def test_move_refuses_before_it_stops_anything_and_resumes(self):
        node, programs = self.dir / "cp-1/etc/kubernetes", self.dir / "bin"
        programs.mkdir()
        # The API is a mock that is ready while a file exists; kubectl's local commands are real.
        ready, uploaded = self.dir / "ready", self.dir / "uploaded"
        kubectl = f"""case "$*" in
            *"get pods"*) echo {" ".join(NODES)} ;;
            */readyz) test -e {ready} ;;
            *"get configmap"*) echo '{{"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration"}}' ;;
            *"patch configmap"*) cp {node}/move/configmap.json {uploaded} ;;
            *) exec {os.environ["KUBECTL"]} "$@" ;;
        esac"""
        for name, script in {"kubectl": kubectl, "kubeadm": "exit 1", "etcdutl": "exit 1", "kuorum": "exit 1"}.items():
            (programs / name).write_text(f"#!/bin/sh\n{script}\n")
            (programs / name).chmod(0o755)

        def move(*arguments, code=0):
            environment = {**os.environ, "KUBERNETES_DIR": str(node), "PATH": f"{programs}:{os.environ['PATH']}"}
            return run(FILES / "move", *arguments, env=environment, code=code)

        def refusal(*arguments):
            return move(*arguments, code=1)

        self.assertIn("SEMANTIC-VERSION", refusal("to-kuorum", "--image", "kuorum:latest"))
        self.assertIn("etcd is not a static pod", refusal("to-kuorum"))
        self.assertIn("do not record one move", refusal("rollback"))

        self.files_for_install()
        self.install("cp-1")
        manifests = {node / f"manifests/{name}.yaml": yaml.dump(self.manifest("cp-1", name)) for name in ("etcd", "kube-apiserver")}
        for path, text in manifests.items():
            path.write_text(text)
        self.assertIn("does not hold etcd's data", refusal("to-kuorum"))
        self.assertIn("does not hold kuorum's data", refusal("to-etcd"))

        # A setting that the move would miss.
        member = node / "manifests/etcd.yaml"
        for field, more, message in [
            ("command", ["--wal-dir", "/wal"], "--wal-dir keeps data"),
            ("command", ["-wal-dir=/wal"], "--wal-dir keeps data"),
            ("command", ["--config=/settings.yaml"], "settings in a file"),
            ("args", ["--wal-dir=/wal"], "settings in args"),
            ("env", [{"name": "ETCD_WAL_DIR", "value": "/wal"}], "settings in ETCD_WAL_DIR"),
            ("env", [{"name": "HTTPS_PROXY", "value": "proxy"}], "does not hold etcd's data"),
        ]:
            changed = yaml.safe_load(manifests[member])
            changed["spec"]["containers"][0].setdefault(field, []).extend(more)
            member.write_text(yaml.dump(changed))
            self.assertIn(message, refusal("to-kuorum"))
        member.write_text(manifests[member])

        (self.dir / "cp-1/var/lib/kuorum/FORMAT").touch()
        for revocations in node / "pki/ca.crl", node / "pki/etcd/ca.crl":
            revocations.touch()
            self.assertIn(f"{revocations} revokes would become valid", refusal("to-etcd"))
            self.assertIn("but the hosts are cp-1", refusal("to-etcd", "--accept-revoked"))
            revocations.unlink()

        (self.dir / "cp-1/var/lib/kuorum/member/snap").mkdir(parents=True)
        self.assertIn("nodes are cp-1 cp-2 cp-3, but the hosts are cp-1", refusal("to-kuorum"))

        # The record of a move that was interrupted after the new control plane had started.
        record = node / "move"
        (node / "move.next").rename(record)
        for marker in "started", "serving", "kube-apiserver.patch":
            (record / marker).touch()
        (record / "target").write_text("to-kuorum example.test/etcd:9.9.9\n")
        (record / "members").write_text("cp-1=a,cp-2=b\n")
        for command in ["to-kuorum"], ["rollback", "--discard-writes"]:
            self.assertIn("name all nodes of the move", refusal(*command))
        (record / "members").write_text("cp-1=a\n")
        self.assertIn("interrupted", refusal("to-etcd"))
        self.assertIn("--discard-writes", refusal("rollback"))
        (node / "pki/ca.crl").touch()
        self.assertIn("--accept-revoked", refusal("rollback", "--discard-writes"))
        self.assertEqual({path: path.read_text() for path in (node / "manifests").iterdir()}, manifests)

        for path in manifests:
            (record / "new" / path.name).write_text("new")
        self.assertIn("no node is ready", refusal("to-kuorum", "--timeout", "1"))
        self.assertEqual({path.read_text() for path in manifests}, {"new"})
        ready.touch()
        move("to-kuorum", "--timeout", "1")
        self.assertIn("9.9.9", uploaded.read_text())
        self.assertTrue((node / "patches/kube-apiserver-kuorum+json.yaml").exists())


if __name__ == "__main__":
    unittest.main()
