"""Installs the Helm chart on a real cluster, upgrades it, damages it and restores it. CI does not run this.

    python3 tests/deployments/helm_on_cluster.py KUBECONFIG [--set image.repository=…]

It needs helm and kubectl, a default storage class, and three nodes whose node ports this machine can reach. It works
in a namespace of its own, which it keeps after a failure.
"""

import base64
import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
import testbed

CHART = Path(__file__).resolve().parents[2] / "deploy/helm/kuorum"
NAMESPACE = f"kuorum-test-{uuid.uuid4().hex[:6]}"
MEMBERS = [f"kuorum-store-{ordinal}" for ordinal in range(3)]
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"

until = partial(testbed.until, seconds=300, interval=2)


def run(*command, code=0, **options):
    """Returns the output, or the errors if the command is meant to fail. With code=None it may do either."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=1200, **options)
    assert code in (None, done.returncode), f"{command}: {done.returncode}: {done.stdout}{done.stderr}"
    return done.stderr if code else done.stdout


def kubectl(arguments, **options):
    return run("kubectl", "--namespace", NAMESPACE, *arguments.split(), **options)


def helm(*settings, code=0):
    flags = f"--install --namespace {NAMESPACE} --reuse-values --wait --wait-for-jobs --timeout 10m".split()
    settings = [f"--set={setting}" for setting in ("apiserver.service.type=NodePort", *settings)]
    return run("helm", "upgrade", "kuorum", CHART, *flags, *sys.argv[2:], *settings, code=code)


def restore(*arguments, code=0):
    return run(CHART / "restore", NAMESPACE, "kuorum", *arguments, code=code)


def secrets():
    found = json.loads(kubectl("get secrets -o json -l app.kubernetes.io/name=kuorum"))["items"]
    return {secret["metadata"]["name"]: secret["data"] for secret in found}


def pod_ids():
    selector = "app.kubernetes.io/component!=jobs"
    return set(kubectl(f"get pods -l {selector} -o jsonpath={{.items[*].metadata.uid}}").split())


def ctl(command, member=MEMBERS[0]):
    return json.loads(kubectl(f"exec {member} -c member -- kuorum ctl -w json {command}"))


def member_ids():
    return {member["name"]: member["ID"] for member in ctl("member list")["members"]}


def delete_with_volumes(*members):
    kubectl("delete pvc --wait=false " + " ".join(f"data-{member}" for member in members))
    kubectl("delete pod " + " ".join(members))


def wait_for_ready(count):
    kubectl(f"wait statefulset/kuorum-store --for=jsonpath={{.status.readyReplicas}}={count} --timeout=5m")


def wait_for_backup(revision):
    listing = "exec deployment/kuorum-backup -- kuorum ctl backup list /kuorum/backup/files -w json"

    def has_revision():
        ranges = json.loads(kubectl(listing, code=None) or '{"ranges": []}')["ranges"]
        return any(found["last"]["revision"] >= int(revision) for found in ranges)

    until("the backup", has_revision)


class Client:
    """The administrator. Each request has a new connection through the Service, and is never retried."""

    def __init__(self):
        with tempfile.NamedTemporaryFile(buffering=0) as config, tempfile.NamedTemporaryFile(buffering=0) as pem:
            config.write(base64.b64decode(secrets()["kuorum-admin"]["kubeconfig"]))
            fields = "{..certificate-authority-data},{..client-certificate-data},{..client-key-data}"
            encoded = kubectl(f"--kubeconfig {config.name} config view --raw -o jsonpath={fields}")
            ca, certificate, key = map(base64.b64decode, encoded.split(","))
            pem.write(certificate + key)
            self.tls = ssl.create_default_context(cadata=ca.decode())
            self.tls.load_cert_chain(pem.name)
        host = kubectl(f"get pod {MEMBERS[0]} -o jsonpath={{.status.hostIP}}")
        self.address = host, int(kubectl("get service kuorum -o jsonpath={..nodePort}"))
        self.acknowledged = set()

    def connect(self):
        connection = socket.create_connection(self.address, timeout=70)
        return self.tls.wrap_socket(connection, server_hostname=f"kuorum.{NAMESPACE}.svc")

    def call(self, method, body=None):
        with contextlib.closing(http.client.HTTPConnection(*self.address)) as connection:
            connection.sock = self.connect()
            connection.request(method, CONFIG_MAPS, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            assert response.status < 300, response.read()
            return json.load(response)

    def write(self):
        name = f"write-{uuid.uuid4()}"
        created = self.call("POST", json.dumps({"metadata": {"name": name}}))
        self.acknowledged.add(name)
        return created["metadata"]["resourceVersion"]

    def has_exactly_the_writes(self):
        with contextlib.suppress(OSError, AssertionError):
            stored = {item["metadata"]["name"] for item in self.call("GET")["items"]}
            return stored - {"kube-root-ca.crt"} == self.acknowledged

    def wait_for_data(self):
        kubectl("wait pods -l app.kubernetes.io/component=apiserver --for condition=Ready --timeout 5m")
        until("exactly the acknowledged writes", self.has_exactly_the_writes)

    @contextlib.contextmanager
    def writing(self):
        """Writes throughout the block, and fails if a single write does."""
        stop, before = threading.Event(), len(self.acknowledged)

        def write_until_stopped():
            while not stop.wait(0.05):
                self.write()

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_until_stopped)
            try:
                yield
            finally:
                stop.set()
            writer.result()
        assert self.has_exactly_the_writes()
        print(f"  {len(self.acknowledged) - before} writes, none failed or lost")


def upgrade_fails_no_write(client):
    pods, keys, members = pod_ids(), secrets(), member_ids()
    with client.writing():
        helm(*(f"{part}.podAnnotations.upgraded=once" for part in ("store", "apiserver", "backup", "jobs")))
        until("the old pods to end", lambda: not pods & pod_ids())
        wait_for_ready(3)
    assert {**secrets(), "kuorum-pki": None} == {**keys, "kuorum-pki": None}
    assert member_ids() == members
    assert "must stay 3" in helm("store.replicas=1", code=1)


def member_returns_without_its_volume(client):
    before = member_ids()
    with client.writing():
        delete_with_volumes(MEMBERS[0])
        wait_for_ready(3)
    assert [name for name, id in member_ids().items() if id != before[name]] == MEMBERS[:1]


def degraded_store_is_protected(client):
    kubectl("create quota no-new-pods --hard=pods=0")
    kubectl(f"delete pod {MEMBERS[0]}")
    wait_for_ready(2)
    exception = re.search(r"store.upgradeWhileDegraded=\d+", helm(code=1))[0]
    run("helm", "upgrade", "kuorum", CHART, "--namespace", NAMESPACE, "--reuse-values", "--set", exception)
    assert "only 2 of 3 members" in helm(code=1)
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": MEMBERS[1]}})
    evict = f"create --raw /api/v1/namespaces/{NAMESPACE}/pods/{MEMBERS[1]}/eviction -f -"
    assert "disruption budget" in kubectl(evict, input=eviction, code=1)
    client.write()
    kubectl("delete quota no-new-pods")
    wait_for_ready(3)


def renewal_needs_no_restart(client):
    def serves_new_name():
        with client.connect() as connection:
            return ("DNS", "api.example.com") in connection.getpeercert()["subjectAltName"]

    def certificates():
        return {kubectl(f"exec {member} -c member -- sha256sum /kuorum/tls/member.pem") for member in MEMBERS}

    pods, old = pod_ids(), certificates()
    with client.writing():
        helm("certificates.days=800,certificates.renewBeforeDays=400,certificates.extraSANs={api.example.com}")
        until("the new serving certificate", serves_new_name)
        until("the members' new certificates", lambda: not old & certificates())
    assert pod_ids() == pods
    kubectl("create job daily --from cronjob/kuorum-certs")
    kubectl("wait job/daily --for condition=Complete --timeout 5m")


def restore_returns_to_a_moment(client):
    revision, kept, members = client.write(), set(client.acknowledged), member_ids()
    wait_for_backup(client.write())
    assert "outside the ranges" in restore("--at", "2001-01-01T00:00:00Z", code=1)
    assert "snapshot" in restore("--snapshot", __file__, code=1)
    assert member_ids() == members
    restore("--revision", revision)
    client.acknowledged = kept
    client.wait_for_data()


def empty_members_wait_for_a_restore(client):
    wait_for_backup(client.write())
    delete_with_volumes(*MEMBERS)
    refusal = "no member has data, and --initial-cluster-state is existing"
    until("the refusal to bootstrap", lambda: refusal in kubectl(f"logs {MEMBERS[0]} -c member", code=None))
    restore("--latest")
    client.wait_for_data()


def reinstallation_with_own_secrets_finds_the_data(client):
    run("helm", "uninstall", "kuorum", "--namespace", NAMESPACE, "--wait", "--cascade=foreground")
    kubectl("delete secret kuorum-pki")
    helm("certificates.generate=false")
    client.address = Client().address
    client.wait_for_data()
    wait_for_backup(client.write())


def main():
    if len(sys.argv) < 2 or not Path(sys.argv[1]).is_file():
        sys.exit(__doc__)
    os.environ["KUBECONFIG"] = sys.argv[1]
    print(kubectl(f"create namespace {NAMESPACE}"), end="", flush=True)
    kubectl(f"label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted")
    helm()
    client = Client()
    client.wait_for_data()
    for step in (
        upgrade_fails_no_write,
        member_returns_without_its_volume,
        degraded_store_is_protected,
        renewal_needs_no_restart,
        restore_returns_to_a_moment,
        member_returns_without_its_volume,
        empty_members_wait_for_a_restore,
        reinstallation_with_own_secrets_finds_the_data,
    ):
        print(step.__name__, flush=True)
        step(client)
    kubectl(f"delete namespace {NAMESPACE}")
    print("OK")


if __name__ == "__main__":
    main()
