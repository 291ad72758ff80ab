"""Three control-plane nodes by docs/clusters.md, on certificates with kubeadm's names and subjects. The test is their kubelet."""
import shutil, unittest
import yaml
from support import KUORUM, ROOT, Case, issue, run, until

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
            issue(own / "apiserver", "/CN=kube-apiserver", pki / "ca", f"IP:{address}")
            for name in "server", "peer":
                issue(own / "etcd" / name, f"/CN={node}", pki / "etcd/ca", f"IP:{address}")
        return pki

    def install(self, node, code=0):
        return run(ROOT / "deploy/kubeadm/install", "--root", self.dir / node, "--name", node, *map("=".join, NODES.items()), code=code)

    def pod(self, node, name, *more):
        """The process, and the URLs of its probes."""
        text = (self.dir / node / f"etc/kubernetes/manifests/{name}.yaml").read_text()
        text = text.replace("=/", f"={self.dir / node}/").replace("127.0.0.1", f"127.0.0.{node[-1]}")
        container = yaml.safe_load(text)["spec"]["containers"][0]
        probes = [{"scheme": "http", **container[kind + "Probe"]["httpGet"]} for kind in ("startup", "liveness", "readiness")]
        return self.start(*container["command"], *more), ["{scheme}://{host}:{port}{path}".format(**probe) for probe in probes]

    def test_three_nodes(self):
        pki, pods = self.certificates(), []
        for node, address in NODES.items():
            self.install(node)
            more = KUBEADM_ETCD.format(address).split() if node == "cp-2" else []
            pods += [self.pod(node, "etcd", *more), self.pod(node, "kube-apiserver")]
        for process, probes in pods:
            for url in probes:
                self.wait_for(process, url)

        def ask(node, user, arguments, code=0):
            return self.kubectl(f"https://{NODES[node]}:6443", pki / "ca", pki / user, arguments, code)

        def ctl(user, code=0):
            return run(KUORUM, "ctl", "--endpoints=https://10.99.0.2:2379", "--cacert", pki / "etcd/ca.crt",
                       "--cert", pki / f"{user}.crt", "--key", pki / f"{user}.key", "member", "list", code=code)

        ask("cp-1", "super-admin", f"create -f {self.dir}/cp-1/etc/kubernetes/manifests --dry-run=client --validate=strict")
        ask("cp-1", "super-admin", "create secret generic kept")
        ask("cp-2", "scheduler", "get nodes")
        self.assertIn("Forbidden", ask("cp-2", "scheduler", "get secrets", code=1))
        endpoints = "get endpointslice kubernetes -o jsonpath={..addresses[*]}"
        until("three endpoints", lambda: ask("cp-3", "super-admin", endpoints).split() == list(NODES.values()))
        self.assertIn("cp-3", ctl("apiserver-etcd-client"))
        ctl("super-admin", code=1)

        for process, _ in pods[:2]:
            process.kill()
        ask("cp-3", "super-admin", "label secret kept after=loss")

    def test_refusals(self):
        self.assertIn("not among", self.install("other", code=1))
        self.assertIn("kubeadm init phase certs", self.install("cp-1", code=1))
        (self.dir / "cp-1/var/lib/etcd/member").mkdir(parents=True)
        self.assertIn("would start empty", self.install("cp-1", code=1))


if __name__ == "__main__":
    unittest.main()
