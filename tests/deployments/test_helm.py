"""The Helm chart without a cluster: the test is the kubelet of its pods. helm_on_cluster.py uses a real one."""

import base64
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import unittest
from pathlib import Path

import yaml
from support import KUORUM, ROOT, Case, dev_command, run, until

CHART = ROOT / "deploy/helm/kuorum"
HELM = Path(os.environ["KUORUM_TOOLS"]) / "helm/bin/helm"
UNUSUAL = [
    "store.replicas=5",
    "store.antiAffinity=preferred",
    "store.volume.storageClass=fast",
    "store.nodeSelector.disk=ssd",
    "apiserver.antiAffinity=required",
    "apiserver.service.type=NodePort",
    "apiserver.service.annotations.a=b",
    "apiserver.extraVolumes[0].name=x",
    "apiserver.extraVolumes[0].secret.secretName=x",
    "apiserver.podAnnotations.a=b",
    "apiserver.extraVolumeMounts[0].name=x",
    "apiserver.extraVolumeMounts[0].mountPath=/x",
    "imagePullSecrets[0].name=x",
    "backup.s3.url=s3://bucket/prefix",
    "backup.s3.secretName=aws",
    "certificates.generate=false",
    "jobs.tolerations[0].operator=Exists",
    "priorityClassName=high",
    "apiserver.service.nodePort=30443",
]
COMPONENTS = "store", "apiserver", "backup", "jobs"
LOAD_BALANCER = {
    "type": "LoadBalancer",
    "externalTrafficPolicy": "Local",
    "loadBalancerClass": "example.com/balancer",
    "loadBalancerIP": "192.0.2.1",
    "loadBalancerSourceRanges": ["192.0.2.0/24", "2001:db8::/32"],
}


def container_values(name):
    return {
        "extraEnv": [{"name": "EXTRA", "value": name}],
        "extraEnvFrom": [{"secretRef": {"name": name}}],
        "extraVolumeMounts": [{"name": "extra", "mountPath": f"/{name}"}],
    }


def pod_values(name):
    security = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    return container_values(name) | {
        "extraContainers": [{"name": "last", "image": name, "securityContext": security}],
        "extraInitContainers": [{"name": "first", "image": name, "securityContext": security}],
        "extraVolumes": [{"name": "extra", "secret": {"secretName": name}}],
        "podLabels": {"own": name},
        "podAnnotations": {"own": name},
    }


def extended():
    """Renders the chart with every value that extends it."""
    values = {name: pod_values(name) for name in COMPONENTS} | {"sidecar": container_values("sidecar")}
    values["apiserver"]["service"] = LOAD_BALANCER | {"nodePort": 30443, "labels": {"own": "service"}}
    values["commonLabels"] = {"team": "1", "own": "common"}
    return run(HELM, "template", "kuorum", CHART, "--namespace=default", "--values=-", input=json.dumps(values))


def objects(manifests):
    return list(filter(None, yaml.safe_load_all(manifests)))


def template(*settings, release="kuorum", code=0):
    flags = [f"--set={setting}" for setting in settings]
    return run(HELM, "template", release, CHART, "--namespace=default", *flags, code=code)


def find(manifests, kind, name=""):
    return next(found for found in objects(manifests) if found["kind"] == kind and name in found["metadata"]["name"])


def pod(manifests, kind, name=""):
    workload = find(manifests, kind, name)
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]


def succeeds(*command):
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


@unittest.skipUnless(HELM.exists(), "SKIPPED: no Helm")
class Helm(Case):
    def setUp(self):
        super().setUp()
        self.secrets = {}
        self.store_config = {}
        (self.assets / "kuorum").symlink_to(KUORUM)

    def volume_files(self, volume):
        if "configMap" in volume:
            return self.store_config
        if "secret" in volume:
            return self.secrets.get(volume["secret"]["secretName"], {})
        sources = [source["secret"] for source in volume.get("projected", {}).get("sources", [])]
        return {
            item["path"]: self.secrets[one["name"]][item["key"]]
            for one in sources
            for item in one["items"]
            if not one.get("optional") or item["key"] in self.secrets[one["name"]]
        }

    def prepare(self, name, spec, container):
        """Writes a container's volumes into the directory `name`, and returns its command line."""
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in container["volumeMounts"]:
            directory = self.dir / name / Path(mount["mountPath"]).name
            directory.mkdir(parents=True, exist_ok=True)
            for path, content in self.volume_files(volumes.get(mount["name"], {})).items():
                (directory / path).parent.mkdir(exist_ok=True)
                (directory / path).write_bytes(content)
        variables = {variable["name"]: variable.get("value", "") for variable in container.get("env", [])}
        variables["KUORUM_NAME"] = name

        def localize(word):
            word = re.sub(r"\$\(([A-Z_]+)\)", lambda reference: variables[reference[1]], word)
            return word.replace("/kuorum/", f"{self.dir / name}/").replace("//kuorum-store-0", "//127.0.0.1")

        words = [*map("=".join, variables.items()), *container["command"], *container.get("args", [])]
        return [*self.with_kuorum(), *map(localize, words)]

    def with_kuorum(self):
        return shutil.which("env"), f"PATH={self.assets}:{os.environ['PATH']}"

    def issue(self, *settings, kind="Job", code=0):
        """Runs the Job for the certificates, and returns the Secrets that it has changed, or its error."""
        manifests = template(*settings)
        spec = pod(manifests, kind, "certs")
        shutil.rmtree(self.dir / "job", ignore_errors=True)
        log = run(*self.prepare("job", spec, spec["initContainers"][0]), code=code)
        if code:
            return log
        before = dict(self.secrets)
        for secret in yaml.safe_load_all((self.dir / "job/work/secrets.yaml").read_text()):
            files = {key: base64.b64decode(value) for key, value in secret["data"].items()}
            self.secrets[secret["metadata"]["name"]] = files
        self.assertCountEqual(self.secrets, find(manifests, "Role")["rules"][-1]["resourceNames"])
        return {name for name, files in self.secrets.items() if files != before.get(name)} - {"kuorum-pki"}

    def start_pod(self, name, spec):
        for container in spec.get("initContainers", []) + spec["containers"]:
            process = self.start(*self.prepare(name, spec, container))
            for probe in filter(None, (container.get(f"{kind}Probe") for kind in ("startup", "liveness", "readiness"))):
                self.wait_for_probe(name, process, probe)

    def wait_for_probe(self, name, process, probe):
        if "httpGet" in probe:
            self.wait_for(process, "https://127.0.0.1:6443" + probe["httpGet"]["path"])
        else:
            words = [word.replace("/kuorum/", f"{self.dir / name}/") for word in probe["exec"]["command"]]
            process.wait_until(" ".join(words), lambda: succeeds(*self.with_kuorum(), *words))

    def scrape(self, monitor, port, path="/metrics"):
        """Returns the status that Prometheus gets with the credentials of a ServiceMonitor."""
        config = monitor["spec"]["endpoints"][0]["tlsConfig"]
        references = config["ca"]["secret"], config["cert"]["secret"], config["keySecret"]
        ca, certificate, key = (self.secrets[reference["name"]][reference["key"]] for reference in references)
        (self.dir / "scraper.pem").write_bytes(certificate + key)
        tls = ssl.create_default_context(cadata=ca.decode())
        tls.load_cert_chain(self.dir / "scraper.pem")
        connection = socket.create_connection(("127.0.0.1", port), timeout=60)
        with tls.wrap_socket(connection, server_hostname=config["serverName"]) as stream:
            stream.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            return int(stream.recv(100).split()[1])

    def test_pods_run_and_accept_their_own_manifests(self):
        flags = "store.flags.quota-backend-bytes=4000000000", "backup.flags.retention=14d", "backup.flags.new-base=true"
        manifests = template("store.replicas=1", "serviceMonitor.enabled=true", *flags)
        self.issue("store.replicas=1")
        self.start_pod("kuorum-store-0", pod(manifests, "StatefulSet"))
        for name in "apiserver", "backup":
            self.start_pod(name, pod(manifests, "Deployment", name))
        until("a backup", lambda: succeeds(KUORUM, "ctl", "backup", "verify", self.dir / "backup/backup/files"))

        store, apiserver = (find(manifests, "ServiceMonitor", name) for name in ("store", "apiserver"))
        self.assertEqual((self.scrape(store, 2379), self.scrape(apiserver, 6443)), (200, 200))
        self.assertEqual(self.scrape(apiserver, 6443, "/api/v1/secrets"), 403)

        (self.dir / "admin").write_bytes(self.secrets["kuorum-admin"]["kubeconfig"])
        kubectl = [os.environ["KUBECTL"], f"--kubeconfig={self.dir}/admin", f"--cache-dir={self.dir}/cache"]
        kubectl += ["--server=https://127.0.0.1:6443", "--warnings-as-errors"]
        until("the default namespace", lambda: succeeds(*kubectl, "get", "namespace", "default"))
        run(*kubectl, "create", "namespace", "plugins")
        until(
            "a privileged Pod",
            lambda: succeeds(*kubectl, "--namespace=plugins", "run", "a", "--image=a", "--privileged"),
        )
        run(*kubectl, "label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted")
        secrets = (self.dir / "job/work/secrets.yaml").read_text()
        for text in template(), template(*UNUSUAL, release="x" * 37), extended(), secrets:
            run(*kubectl, "create", "--dry-run=server", "--validate=strict", "-f-", input=text)

    def test_a_revoked_administrator_gets_401_and_a_new_certificate(self):
        def kubectl(name):
            (self.dir / name).write_bytes(self.secrets["kuorum-admin"]["kubeconfig"])
            return os.environ["KUBECTL"], f"--kubeconfig={self.dir / name}", "--server=https://127.0.0.1:6443"

        self.issue("store.replicas=1")
        leaked = kubectl("leaked")
        serial = run("openssl", "x509", "-noout", "-serial", "-in", self.dir / "job/work/pki/admin.crt")
        settings = "store.replicas=1", "certificates.revoke[0]=" + serial.strip().removeprefix("serial=")
        self.assertEqual(self.issue(*settings), {"kuorum-admin", "kuorum-serving"})
        self.assertEqual(self.issue(*settings, kind="CronJob"), set())
        self.start_pod("kuorum-store-0", pod(template(*settings), "StatefulSet"))
        self.start_pod("apiserver", pod(template(*settings), "Deployment", "apiserver"))
        self.assertEqual(
            (self.dir / "kuorum-store-0/tls/ca.crl").read_bytes(), self.secrets["kuorum-store-0"]["ca.crl"]
        )
        run(*kubectl("renewed"), "get", "--raw=/api")
        self.assertIn("Unauthorized", run(*leaked, "get", "--raw=/api", code=1))
        for conflict in "certificates.generate=false", "apiserver.flags.client-ca-crl-file=other":
            self.assertIn("certificates.revoke", template(*settings, conflict, code=1))

    def test_the_members_get_a_list_only_after_the_front_ends_have_their_new_certificate(self):
        work = self.dir / "job/work"
        self.issue("store.replicas=1")
        self.assertFalse((work / "renewed").exists())
        before = self.secrets["kuorum-store-0"]["ca.crl"]
        digest = run("openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", work / "pki/store/front-end.crt")
        settings = "store.replicas=1", "certificates.revoke[0]=" + digest.strip().split("=")[1].replace(":", "")

        self.assertLessEqual({"kuorum-store-front-end", "kuorum-store-0"}, self.issue(*settings))

        steps = [container["name"] for container in pod(template(*settings), "Job", "certs")["initContainers"]]
        self.assertEqual(steps, ["issue", "apply-certificates", "wait-for-kubelets"])
        self.assertTrue((work / "renewed").exists())
        first = {one["metadata"]["name"]: one["data"] for one in objects((work / "certificates.yaml").read_text())}
        renewed = base64.b64decode(first["kuorum-store-front-end"]["tls.crt"])
        self.assertEqual(renewed, self.secrets["kuorum-store-front-end"]["tls.crt"])
        self.assertEqual(base64.b64decode(first["kuorum-store-0"]["ca.crl"]), before)

    def test_certificates_change_only_for_a_reason(self):
        everything = self.issue()
        self.assertEqual(self.issue(), set())
        self.assertEqual(self.issue("certificates.extraSANs={*.example.com,2001:db8::1}"), {"kuorum-serving"})
        authorities = [files.get("ca.crt") for files in self.secrets.values()]
        renewed = self.issue("certificates.days=800", "certificates.renewBeforeDays=400", kind="CronJob")
        self.assertEqual(renewed, everything - {"kuorum-service-account"})
        self.assertEqual([files.get("ca.crt") for files in self.secrets.values()], authorities)
        del self.secrets["kuorum-pki"]
        self.assertIn("would lock out", self.issue(code=1))

    def test_an_existing_store_gets_new_authorities_only_on_request(self):
        self.store_config["initial-cluster-state"] = b"existing"
        self.assertIn("would lock out", self.issue(code=1))
        run("tar", "-cf", self.dir / "empty.tar", "-T", "/dev/null")
        self.secrets["kuorum-pki"] = {"archive.tar": (self.dir / "empty.tar").read_bytes()}
        self.assertIn("kuorum-serving", self.issue())

    def test_argo_cd_prunes_no_state_and_sees_no_drift(self):
        manifests = template()
        self.assertEqual(template(), manifests)
        self.assertNotIn("helm.sh/hook", manifests)
        self.issue("commonLabels.team=a")
        secrets = objects((self.dir / "job/work/secrets.yaml").read_text())
        self.assertEqual({secret["metadata"]["labels"]["team"] for secret in secrets}, {"a"})
        for kept in *secrets, find(manifests, "ConfigMap"), find(manifests, "PersistentVolumeClaim"):
            annotations = kept["metadata"]["annotations"]
            self.assertEqual(annotations["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false")
            self.assertEqual(annotations["argocd.argoproj.io/compare-options"], "IgnoreExtraneous")

    def test_every_pod_takes_extra_values(self):
        workloads = [found["spec"] for found in objects(extended()) if found["apiVersion"] in ("apps/v1", "batch/v1")]
        self.assertEqual(len(workloads), 6)
        for workload in workloads:
            job = workload["jobTemplate"]["spec"] if "jobTemplate" in workload else workload
            metadata, spec = job["template"]["metadata"], job["template"]["spec"]
            name = metadata["labels"]["app.kubernetes.io/component"]
            values = pod_values(name)
            self.assertLessEqual({"team": "1", "own": name}.items(), metadata["labels"].items())
            self.assertEqual(metadata["annotations"], values["podAnnotations"])
            self.assertEqual(spec["volumes"][-1:], values["extraVolumes"])
            first, *own, last = spec["initContainers"] + spec["containers"]
            self.assertEqual([first, last], values["extraInitContainers"] + values["extraContainers"])
            for container in own:
                added = [container[field][-1:] for field in ("env", "envFrom", "volumeMounts")]
                expected = container_values("sidecar" if container["name"] == "sidecar" else name)
                self.assertEqual(added, list(expected.values()))

    def test_labels_change_no_selector_and_the_service_takes_its_fields(self):
        manifests = extended()
        for plain, labeled in zip(objects(template()), objects(manifests), strict=True):
            self.assertEqual(labeled["metadata"]["labels"]["team"], "1")
            for field in "selector", "volumeClaimTemplates":
                self.assertEqual(labeled.get("spec", {}).get(field), plain.get("spec", {}).get(field))
        service = find(manifests, "Service")
        self.assertLessEqual(LOAD_BALANCER.items(), service["spec"].items())
        self.assertEqual(service["spec"]["ports"][0]["nodePort"], 30443)
        self.assertEqual(service["metadata"]["labels"]["own"], "service")

    def test_a_ca_is_replaced_in_phases(self):
        store = {name for name in self.issue() if name.startswith("kuorum-store-")}
        for phase, count in ("trust", 2), ("sign", 2), ("retire", 1):
            settings = "certificates.replace.signers={store-ca}", f"certificates.replace.phase={phase}"
            self.assertEqual(self.issue(*settings), store)
            self.assertEqual(self.issue(*settings, kind="CronJob"), set())
            self.assertEqual({self.secrets[name]["ca.crt"].count(b"BEGIN") for name in store}, {count})

    def test_a_renewal_never_creates_authorities(self):
        self.assertIn("never creates", self.issue(kind="CronJob", code=1))
        self.issue()
        archive = self.dir / "job/work/archive.tar"
        run("tar", "--delete", "-f", archive, "store")
        self.secrets["kuorum-pki"]["archive.tar"] = archive.read_bytes()
        self.assertIn("lacks store/ca.key", self.issue(kind="CronJob", code=1))

    def test_the_exception_for_a_degraded_store_lasts_one_revision(self):
        self.start(*dev_command("kuorum", self.dir / "host"))
        kubeconfig = f"--kubeconfig={self.dir}/host/kubeconfig"
        kubectl = os.environ["KUBECTL"], kubeconfig, f"--cache-dir={self.dir}/cache"
        until("the default namespace", lambda: succeeds(*kubectl, "get", "namespace", "default"))
        helm = "env", f"KUBECACHEDIR={self.dir}/cache", HELM, kubeconfig
        run(*helm, "install", "kuorum", CHART)
        store = "/apis/apps/v1/namespaces/default/statefulsets/kuorum-store/status"
        degraded = json.loads(run(*kubectl, "get", "--raw", store)) | {"status": {"replicas": 3, "readyReplicas": 2}}
        run(*kubectl, "replace", "--raw", store, "-f-", input=json.dumps(degraded))

        upgrade = *helm, "upgrade", "kuorum", CHART, "--reset-then-reuse-values"
        self.assertIn("store.upgradeWhileDegraded=2", run(*upgrade, code=1))
        run(*upgrade, "--set=store.upgradeWhileDegraded=2")
        self.assertIn("only 2 of 3 members", run(*upgrade, code=1))

    def test_chart_is_clean_and_names_this_release(self):
        run(HELM, "lint", "--strict", CHART)
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual({chart["version"], chart["appVersion"]}, {run(KUORUM, "--version").split()[1]})

    def test_bad_values_are_named(self):
        for setting in [
            "store.replicas=2",
            "store.replica=3",
            "store.upgradeWhileDegraded=true",
            "store.volume.size=lots",
            "store.flags.initial-cluster-state=new",
            "store.flags.bootstrap-with-majority=true",
            "apiserver.flags.secure-port=1",
            "apiserver.flags.--profiling=false",
            "apiserver.service.nodePort=30443",
            "apiserver.service.loadBalancerIP=192.0.2.1",
            "apiserver.podLabels.pod-template-hash=x",
            "jobs.extraVolume=x",
            "sidecar.nodeSelector=x",
            "image.repository=kuorum:1",
            "backup.s3.url=s3://bucket",
            "backup.flags.take-over=true",
            "certificates.days=30",
            "certificates.extraSANs={https://example.com}",
        ]:
            with self.subTest(setting):
                self.assertIn(setting.split("=")[0].split(".")[-1], template(setting, code=1))
        self.assertIn("which the chart sets", template("store.extraEnv[0].name=KUORUM_INITIAL_CLUSTER_STATE", code=1))
        self.assertIn("commonLabels", template(r"commonLabels.app\.kubernetes\.io/name=x", code=1))
        self.assertIn("another release name", template(release="x" * 38, code=1))


if __name__ == "__main__":
    unittest.main()
