"""`kuorum standalone` as a plain process. test_package.py runs its unit, its backup and its growth under systemd."""

import base64
import http.client
import http.server
import json
import os
import re
import shutil
import signal
import ssl
import threading
import unittest
from pathlib import Path

from support import KUORUM, ROOT, Case, RejectAll, get, issue, run, steps, until

API, MEMBER_METRICS = "https://127.0.0.1:6443", "http://127.0.0.1:2381"
WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: secrets}
webhooks:
- name: secrets.example.com
  clientConfig: {service: {namespace: default, name: my-webhook, port: 9443}, caBundle: %s}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
  admissionReviewVersions: [v1]
  sideEffects: None
"""
# A checkout of JobSet with its controller in bin/, or else a stand-in with the same names.
JOBSET = Path(os.environ.get("KUORUM_JOBSET", ROOT / "tests/deployments/jobset"))
WITHOUT_A_JOB = """
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata: {name: one}
spec: {successPolicy: {operator: All, targetReplicatedJobs: [missing]}}
"""


def metric_names(text):
    return set(re.findall(r"^# TYPE (\S+)", text, re.MULTILINE))


def documented_metrics(crate):
    return {line.split("\t")[0] for line in (ROOT / crate / "metrics.tsv").read_text().splitlines()}


class Standalone(Case):
    def setUp(self):
        super().setUp()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.dir)
        self.kuorum("pki init --member store-1=10.99.0.1 --member store-2=10.99.0.2")
        self.kuorum("kubeconfig --output kubeconfig")
        self.ca_key = Path("pki/ca.key").read_bytes()
        for key in list(self.dir.glob("pki/**/*ca.key")):
            key.unlink()

    def kuorum(self, arguments, code=0):
        return run(KUORUM, *arguments.split(), code=code)

    def admin(self, arguments, **options):
        return run(os.environ["KUBECTL"], "--kubeconfig=kubeconfig", "--cache-dir=cache", *arguments.split(), **options)

    def serve(self, *flags, api=API):
        server = self.start(KUORUM, "standalone", "--name=store-1", *flags)
        self.wait_for(server, f"{api}/readyz")
        return server

    def test_custom_resources_are_collected_and_survive_a_crash(self):
        def create(**metadata):
            widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}
            return json.loads(self.admin("create -o json -f -", input=json.dumps(widget)))

        server = self.serve()
        self.admin("create -f -", input=WIDGETS)
        until("the CRD", lambda: "widgets" in self.admin("api-resources --api-group=example.com"))
        kept, uid = create(name="kept"), create(name="owner")["metadata"]["uid"]
        owner = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "owner", "uid": uid}
        create(name="dependent", ownerReferences=[owner])
        self.admin("delete widget owner")
        until("the garbage collector", lambda: "dependent" not in self.admin("get widgets"))

        server.kill()
        server.wait()
        self.serve()
        self.assertEqual(json.loads(self.admin("get widgets -o json"))["items"], [kept])
        self.assertIn("https://127.0.0.1:2379", self.kuorum("ctl member list"))

    def test_tokens_work_while_a_rotation_adds_a_key(self):
        self.kuorum("pki init --dir next")
        self.serve("--service-account-key-file=next/sa.pub")
        self.admin("create serviceaccount robot")
        token = self.admin("create token robot").strip()
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
        status = json.loads(self.admin("create -o json -f -", input=json.dumps(review)))["status"]
        self.assertEqual(status["user"]["username"], "system:serviceaccount:default:robot")

    def test_a_webhook_behind_an_external_name(self):
        issue(self.dir / "webhook-ca", "/CN=ca")
        issue(self.dir / "webhook", "/CN=webhook", by="webhook-ca", hosts="DNS:my-webhook.default.svc")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain("webhook.crt", "webhook.key")
        webhook = http.server.ThreadingHTTPServer(("127.0.0.1", 9443), RejectAll)
        webhook.socket = tls.wrap_socket(webhook.socket, server_side=True)
        threading.Thread(target=webhook.serve_forever).start()
        self.addCleanup(webhook.server_close)
        self.addCleanup(webhook.shutdown)

        self.serve()
        self.admin("create service externalname my-webhook --external-name localhost")
        self.admin("create -f -", input=WEBHOOK % base64.b64encode((self.dir / "webhook-ca.crt").read_bytes()).decode())
        self.assertIn("denied the request: not here", self.admin("create secret generic one", code=1))

    def test_a_charts_webhook_is_called_before_and_after_an_upgrade(self):
        tools = Path(os.environ["KUORUM_TOOLS"])
        (self.dir / "bin").mkdir()
        for name, program in {"kuorum": KUORUM, "kubectl": os.environ["KUBECTL"], "systemctl": "/bin/true"}.items():
            (self.dir / "bin" / name).symlink_to(shutil.which(program))
        variables = os.environ | {
            "PATH": f"{self.dir}/bin:{JOBSET}/bin:{tools}/helm/bin:{os.environ['PATH']}",
            "HOME": str(self.dir),
            "KUBECONFIG": "kubeconfig",
            "NAME": "store-1",
            "ADDRESS": "10.99.0.1",
            "API_HOST": "127.0.0.1",
            "CHART": str(JOBSET / "charts/jobset"),
        }

        def follow(step):
            return run("bash", "-euc", step.replace("/etc/kuorum", str(self.dir)), env=variables)

        def rejection():
            return self.admin("create -f -", input=WITHOUT_A_JOB, code=1)

        # The page's machine has the key of the CA.
        Path("pki/ca.key").write_bytes(self.ca_key)
        configure, install, start, mount, upgrade = steps("A chart with a webhook")
        follow(configure)
        self.serve("--config=standalone-store-1.yaml")
        follow(install)
        follow(start + "echo $! >jobset.pid")
        self.addCleanup(os.kill, int(Path("jobset.pid").read_text()), signal.SIGKILL)
        follow(mount)
        until("the webhook", lambda: "invalid replicatedJob" in rejection(), details=Path("jobset.log").read_text)

        follow(upgrade)
        self.assertIn("invalid replicatedJob", rejection())

    def test_each_server_has_its_own_metrics(self):
        self.serve(f"--listen-metrics-urls={MEMBER_METRICS}")
        member, front_end = get(f"{MEMBER_METRICS}/metrics")[1], self.admin("get --raw /metrics")
        for text, crate, expected in [
            (member, "storage", ["etcd_server_has_leader", "etcd_disk_wal_fsync_duration_seconds"]),
            (front_end, "apiserver/telemetry", ["apiserver_request_total"]),
        ]:
            self.assertEqual(metric_names(text) - documented_metrics(crate), set())
            for name in *expected, "process_resident_memory_bytes":
                self.assertIn(f"# HELP {name} ", text)

    def test_a_write_in_flight_is_committed_before_the_member_stops(self):
        server = self.serve()
        tls = ssl.create_default_context(cafile="pki/ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        tls.load_cert_chain("pki/admin.crt", "pki/admin.key")
        client = http.client.HTTPSConnection("127.0.0.1", 6443, context=tls, timeout=60)
        self.addCleanup(client.close)

        def body():
            self.assertIn(b"100 Continue", client.sock.recv(100))
            server.terminate()
            until("the port to close", lambda: get(f"{API}/livez")[0] == 0)
            yield b'{"metadata": {"name": "last"}}'

        headers = {"Content-Type": "application/json", "Expect": "100-continue"}
        client.request("POST", "/api/v1/namespaces", body(), headers)
        self.assertEqual(client.getresponse().status, 201)
        client.close()
        self.assertEqual(server.wait(120), 0, self.log())
        self.serve()
        self.admin("get namespace last")

    def test_settings_replace_files_of_the_pki_directory(self):
        issue(self.dir / "own-ca", "/CN=own-ca")
        issue(self.dir / "own", "/CN=api", by="own-ca", hosts="IP:127.0.0.1")
        settings = "{tls-cert-file: own.crt, tls-private-key-file: own.key, service-account-signing-key-file: own.key}"
        (self.dir / "settings.yaml").write_text(settings)
        self.serve("--config=settings.yaml")
        self.admin("config set-cluster kuorum --certificate-authority=own-ca.crt")
        self.admin("create serviceaccount robot")
        token = self.admin("create token robot")
        robot = f"--kubeconfig=/dev/null --server={API} --certificate-authority=own-ca.crt --token={token}"
        self.assertIn("system:serviceaccount:default:robot", self.admin(f"{robot} auth whoami"))

    def test_a_member_on_loopback_moves_and_is_joined(self):
        def listen_on(host):
            urls = f"--listen-client-urls=https://{host}:2379", f"--listen-peer-urls=https://{host}:2380"
            return *urls, "--initial-cluster-state=existing"

        first = self.serve()
        kept = json.loads(self.admin("create configmap kept -o json"))
        first.terminate()
        first.wait(120)
        first = self.serve(*listen_on("10.99.0.1"))
        member = "ctl --endpoints=10.99.0.1:2379 member"
        until("the new peer URL", lambda: "10.99.0.1:2380" in self.kuorum(f"{member} list"))
        flags = re.findall(r"--\S+=\S+", self.kuorum(f"{member} add store-2 --peer-urls=https://10.99.0.2:2380"))
        api = "https://127.0.0.1:6444"
        second = self.serve(*flags, *listen_on("10.99.0.2"), "--data-dir=second", "--secure-port=6444", api=api)
        self.assertEqual(json.loads(self.admin(f"--server={api} get configmap kept -o json")), kept)

        # A process that waits for a quorum stops on a signal too.
        until("the promotion", lambda: "promoted to voter" in self.log())
        for server in first, second:
            server.kill()
            server.wait()
        alone = self.start(KUORUM, "standalone", "--name=store-1", f"--listen-metrics-urls={MEMBER_METRICS}")
        self.wait_for(alone, f"{MEMBER_METRICS}/metrics")
        alone.terminate()
        self.assertEqual(alone.wait(120), 0, self.log())

    def test_invalid_settings_create_no_data(self):
        for flag, message in [
            ("--name=other", "kuorum pki init --dir pki --member other"),
            ("--listen-client-urls=http://127.0.0.1:2379", "is plain text"),
            ("--listen-client-urls=https://0.0.0.0:2379", "--advertise-client-urls"),
            ("--listen-peer-urls=https://[::]:2380", "--initial-advertise-peer-urls"),
            ("--tls-private-key-file=pki/admin.key", "must be specified together"),
        ]:
            self.assertIn(message, self.kuorum(f"standalone --name=store-1 {flag}", code=1))
        self.assertFalse((self.dir / "kuorum-storage").exists())

    def test_the_failure_of_either_server_ends_the_process(self):
        self.serve()
        ports = "--listen-client-urls=https://127.0.0.1:3379 --listen-peer-urls=https://127.0.0.1:3380"
        for flags, message in [
            ("", "in use"),
            ("--data-dir=lost --initial-cluster-state=existing", "restore a backup"),
            ("--data-dir=other", "choose another port with --secure-port"),
        ]:
            self.assertIn(message, self.kuorum(f"standalone --name=store-1 {ports} {flags}", code=1))
        self.admin("create configmap unharmed")


if __name__ == "__main__":
    unittest.main()
