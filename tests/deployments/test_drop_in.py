"""The command lines and probes of test tools; only paths and ports are this test's."""
import json, os, select, shutil, socket, unittest
from subprocess import Popen
from unittest import mock
from support import KUORUM, Case, get, issue, run, until

SERVER = "https://localhost:6443"


class DropIn(Case):
    def setUp(self):
        super().setUp()
        self.ca, self.admin = self.dir / "ca", self.dir / "admin"
        issue(self.ca, "/CN=ca")
        issue(self.admin, "/O=system:masters/CN=admin", self.ca, "DNS:localhost")

    def serve(self, etcd, apiserver, health="http://127.0.0.1:2379/health", ready="/readyz"):
        words = lambda line: line.replace("$DIR", str(self.dir)).split()
        store = self.start("etcd", *words(etcd))
        self.wait_for(store, health)
        front_end = self.start("kube-apiserver", *words(apiserver))
        self.wait_for(front_end, SERVER + ready)
        self.ask("create configmap kept --from-literal=a=b")
        self.assertEqual(self.ask("get configmap kept -o jsonpath={.data.a}"), "b")
        return front_end, store

    def ask(self, arguments, code=0):
        return self.kubectl(SERVER, self.ca, self.admin, arguments, code)

    def serve_as_envtest(self, flags: str = "") -> tuple[Popen[bytes], Popen[bytes]]:
        """Starts both servers with envtest's flags, and those that a suite adds."""
        issue(self.dir / "apiserver", "/CN=localhost", self.ca, "DNS:localhost")
        issue(self.dir / "sa-signer", "/CN=envtest-environment")
        return self.serve(
            """--advertise-client-urls=http://127.0.0.1:2379 --data-dir=$DIR/data --listen-client-urls=http://127.0.0.1:2379
            --listen-peer-urls=http://127.0.0.1:2380 --unsafe-no-fsync=true""",
            """--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=$DIR --client-ca-file=$DIR/ca.crt
            --disable-admission-plugins=ServiceAccount --etcd-servers=http://127.0.0.1:2379 --secure-port=6443
            --service-account-issuer=https://127.0.0.1:6443/ --service-account-key-file=$DIR/sa-signer.crt
            --service-account-signing-key-file=$DIR/sa-signer.key --service-cluster-ip-range=10.0.0.0/24 """ + flags,
            ready="/healthz")

    def test_envtest(self):
        """controller-runtime's, which the Rust crate of the same name wraps for kube-rs."""
        self.assertRegex(run(self.assets / "etcd", "--help"), r"(?m)^\s*--unsafe-no-fsync\b")
        self.assertNotIn("--insecure-port", run(self.assets / "kube-apiserver", "--help"))
        servers = self.serve_as_envtest()
        self.ask("run web --image=web")
        self.ask("create serviceaccount robot")
        self.assertEqual(self.ask("create token robot").count("."), 2)
        for server in servers:
            server.terminate()
            self.assertEqual(server.wait(20), 0)

    def test_kueue_dra_suite(self) -> None:
        """The suite turns on a beta API, and sets gates that are locked by now."""
        self.serve_as_envtest("--feature-gates=DRAExtendedResource=true,DRAPartitionableDevices=true "
                              "--runtime-config=resource.k8s.io/v1beta2=true")
        self.assertNotRegex(self.log(), "feature gate|runtime-config")
        versions = [line for line in self.ask("api-versions").split() if line.startswith("resource.k8s.io/")]
        self.assertEqual(versions, ["resource.k8s.io/v1", "resource.k8s.io/v1beta2"])
        selectors = [{"cel": {"expression": "device.attributes['gpu.example'].profile == 'small'"}}]
        partition = {"name": "a", "attributes": {"profile": {"string": "small"}},
                     "consumesCounters": [{"counterSet": "gpu", "counters": {"memory": {"value": "5Gi"}}}]}
        request = {"name": "r", "exactly": {"deviceClassName": "gpu", "selectors": selectors, "allocationMode": "ExactCount", "count": 2}}
        specs = {
            "DeviceClass": {"selectors": selectors, "extendedResourceName": "example.com/gpu"},
            "ResourceSlice": {"driver": "gpu.example", "nodeName": "node", "devices": [partition],
                              "pool": {"name": "node", "generation": 1, "resourceSliceCount": 1}},
            "ResourceClaimTemplate": {"metadata": {}, "spec": {"devices": {"requests": [request]}}},
        }
        for kind, spec in specs.items():
            manifest = self.dir / "manifest.json"
            manifest.write_text(json.dumps({"apiVersion": versions[0], "kind": kind, "metadata": {"name": "gpu"}, "spec": spec}))
            self.ask(f"create -f {manifest}")
            for version in ("v1", "v1beta2"):
                listed = self.ask(f"get {kind}.{version}.resource.k8s.io -o jsonpath={{.items[0].spec}}")
                self.assertEqual(json.loads(listed.partition("Warning: ")[0]), spec)

    def test_a_server_that_does_not_start_says_why(self) -> None:
        printed = run(self.assets / "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={self.dir}/new",
                      "--runtime-config=resource.k8s.io/v1beta2=on", code=1)
        self.assertRegex(printed, "--runtime-config.*resource.k8s.io/v1beta2 is neither true nor false")

    def test_kwok(self):
        self.assertRegex(run(self.assets / "etcd", "--version"), r"^etcd Version: 3\.6\.\d")
        self.assertRegex(run(self.assets / "kube-apiserver", "--version"), r"^Kubernetes v1\.38\.\d")
        self.serve(
            """--name=node0 --auto-compaction-retention=1 --quota-backend-bytes=8589934592 --data-dir=$DIR/data
            --initial-advertise-peer-urls=http://0.0.0.0:2380 --listen-peer-urls=http://0.0.0.0:2380
            --advertise-client-urls=http://0.0.0.0:2379 --listen-client-urls=http://0.0.0.0:2379 --initial-cluster=node0=http://0.0.0.0:2380""",
            """--etcd-prefix=/registry --allow-privileged=true --endpoint-reconciler-type=none --admission-control= --max-requests-inflight=0
            --max-mutating-requests-inflight=0 --enable-priority-and-fairness=false --etcd-servers=http://127.0.0.1:2379
            --authorization-mode=Node,RBAC --bind-address=0.0.0.0 --secure-port=6443 --tls-cert-file=$DIR/admin.crt
            --tls-private-key-file=$DIR/admin.key --client-ca-file=$DIR/ca.crt --service-account-key-file=$DIR/admin.key
            --service-account-signing-key-file=$DIR/admin.key --service-account-issuer=https://kubernetes.default.svc.cluster.local
            --proxy-client-key-file=$DIR/admin.key --proxy-client-cert-file=$DIR/admin.crt --requestheader-client-ca-file=$DIR/ca.crt
            --requestheader-allowed-names=admin --requestheader-extra-headers-prefix=X-Remote-Extra-
            --requestheader-group-headers=X-Remote-Group --requestheader-username-headers=X-Remote-User --v=4"""
            # An address that would be published.
            " --advertise-address=10.99.0.1")
        self.assertEqual(get("http://10.99.0.1:2379/health")[0], 0, "plain text stays on loopback")
        self.assertIn('HTTP verb="GET"', self.log(), "--v=4 logs requests")
        self.assertEqual(self.ask("run web --image=web -o jsonpath={.spec.tolerations}"), "", "no admission plugin ran")
        self.assertEqual(self.ask("get endpointslices -o name"), "")

    def test_fabric8_kube_api_test(self):
        """Both of its certificates sign themselves."""
        self.ca = self.dir / "apiserver"
        issue(self.ca, "/CN=example.org", hosts="DNS:localhost")
        issue(self.admin, "/O=system:masters/CN=kubeapitest")
        self.serve(
            """-data-dir $DIR/data -wal-dir $DIR/wal --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379
            --initial-cluster default=http://localhost:2380 --initial-advertise-peer-urls http://localhost:2380
            --listen-peer-urls http://localhost:2380""",
            """--cert-dir $DIR --secure-port 6443 --etcd-servers http://0.0.0.0:2379 --authorization-mode RBAC
            --service-account-issuer https://localhost --service-account-signing-key-file $DIR/apiserver.key
            --service-account-signing-key-file $DIR/apiserver.key --service-account-key-file $DIR/apiserver.key
            --service-account-issuer $DIR/apiserver.crt --disable-admission-plugins ServiceAccount --client-ca-file $DIR/admin.crt
            --service-cluster-ip-range 10.0.0.0/24 --allow-privileged""")

    def test_kindcontainer(self):
        """Testcontainers' ApiServerContainer."""
        issue(self.dir / "etcd", "/CN=etcd", self.ca, "DNS:localhost")
        issue(self.dir / "client", "/CN=API Server", self.ca)
        self.serve(
            """--advertise-client-urls=https://localhost:2379 --cert-file=$DIR/etcd.crt --key-file=$DIR/etcd.key --trusted-ca-file=$DIR/ca.crt
            --peer-cert-file=$DIR/etcd.crt --peer-key-file=$DIR/etcd.key --peer-trusted-ca-file=$DIR/ca.crt --peer-client-cert-auth=true
            --client-cert-auth=true --data-dir=$DIR/data --initial-advertise-peer-urls=https://localhost:2380
            --initial-cluster=control-plane=https://localhost:2380 --listen-client-urls=https://localhost:2379
            --listen-metrics-urls=http://localhost:2381 --listen-peer-urls=https://localhost:2380 --name=control-plane --snapshot-count=10000""",
            """--advertise-address=127.0.0.1 --allow-privileged=true --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction
            --enable-bootstrap-token-auth=true --client-ca-file=$DIR/ca.crt --tls-cert-file=$DIR/admin.crt --tls-private-key-file=$DIR/admin.key
            --kubelet-client-certificate=$DIR/admin.crt --kubelet-client-key=$DIR/admin.key --proxy-client-key-file=$DIR/admin.key
            --proxy-client-cert-file=$DIR/admin.crt --etcd-cafile=$DIR/ca.crt --etcd-certfile=$DIR/client.crt --etcd-keyfile=$DIR/client.key
            --etcd-servers=https://localhost:2379 --service-account-key-file=$DIR/admin.crt --service-account-signing-key-file=$DIR/admin.key
            --service-account-issuer=https://kubernetes.default.svc.cluster.local --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
            --requestheader-allowed-names=front-proxy-client --requestheader-client-ca-file=$DIR/ca.crt
            --requestheader-extra-headers-prefix=X-Remote-Extra- --requestheader-group-headers=X-Remote-Group
            --requestheader-username-headers=X-Remote-User --runtime-config= --secure-port=6443 --service-cluster-ip-range=10.96.0.0/16""",
            health="http://localhost:2381/health")

    def test_an_empty_certificate_directory_is_filled(self):
        self.ca = self.dir / "new/apiserver"
        self.serve("--data-dir=$DIR/data", "--etcd-servers=http://127.0.0.1:2379 --cert-dir=$DIR/new --client-ca-file=$DIR/ca.crt")

    def test_both_notify_a_service_manager(self):
        def start_until_ready(program, *flags):
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
                manager.bind(f"\0{program}")
                manager.settimeout(60)
                with mock.patch.dict(os.environ, NOTIFY_SOCKET=f"@{program}"):
                    self.start(program, *flags)
                until(f"READY=1 of {program}", lambda: b"READY=1" in manager.recv(4096).splitlines())

        start_until_ready("etcd", f"--data-dir={self.dir}/data")
        self.assertEqual(get("http://127.0.0.1:2379/health")[0], 200)
        start_until_ready("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={self.dir}/new")
        self.assertEqual(get(SERVER + "/readyz")[0], 200)

    def test_silent_connections_do_not_exhaust_the_file_limit(self):
        self.wait_for(self.start("etcd", f"--data-dir={self.dir}/data"), "http://127.0.0.1:2379/health")
        front_end = self.start(shutil.which("prlimit"), "--nofile=128", self.assets / "kube-apiserver",
                               "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={self.dir}/new")
        self.wait_for(front_end, SERVER + "/readyz")
        silent = [self.enterContext(socket.create_connection(("127.0.0.1", 6443))) for _ in range(200)]
        self.assertEqual(get(SERVER + "/livez")[0], 200)
        self.assertEqual(silent[0].recv(1), b"", "the oldest has made room")
        self.assertEqual(select.select(silent[-20:], [], [], 0)[0], [], "the request did not wait for their timeout")

    def test_plain_text_to_other_addresses_is_refused(self):
        self.assertIn("loopback", run(self.assets / "kube-apiserver", "--etcd-servers=http://10.99.0.1:2379", code=1))
        self.assertIn("loopback", run(self.assets / "etcd", env={"ETCD_LISTEN_CLIENT_URLS": "http://10.99.0.1:2379"}, code=1))

    def test_assets(self):
        (self.dir / "kubectl").symlink_to(os.environ["KUBECTL"])
        for _ in range(2):
            printed = run(KUORUM, "assets", env={"HOME": self.dir, "PATH": self.dir})
            self.assertEqual(sorted(os.listdir(printed)), ["etcd", "kube-apiserver", "kubectl"])
        (self.dir / "etcd").write_text("the real one")
        self.assertIn("is not a symlink", run(KUORUM, "assets", self.dir, code=1))
        self.assertEqual((self.dir / "etcd").read_text(), "the real one")

    def test_assets_of_an_earlier_release(self) -> None:
        self.assets = self.dir / "it's 1.36"
        for _ in range(2):
            run(KUORUM, "assets", "--emulated-version=1.36", self.assets)
        self.assertRegex(run(self.assets / "kube-apiserver", "--version"), r"^Kubernetes v1\.36\.\d")
        self.serve("--data-dir=$DIR/data", "--etcd-servers=http://127.0.0.1:2379 --client-ca-file=$DIR/ca.crt "
                   "--tls-cert-file=$DIR/admin.crt --tls-private-key-file=$DIR/admin.key")
        self.assertIn('"emulationMinor":"36"', "".join(self.ask("get --raw=/version").split()))
        run(KUORUM, "assets", self.assets)
        self.assertRegex(run(self.assets / "kube-apiserver", "--version"), r"^Kubernetes v1\.38\.\d")


if __name__ == "__main__":
    unittest.main()
