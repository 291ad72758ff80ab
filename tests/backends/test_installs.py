"""Extensions in the shape of those that people install, through kubectl. Services are reached at their cluster IP."""
import json, unittest

from harness import ADMISSION, TESTS, TOKEN, Backend, Cluster, until

METRICS = "/apis/metrics.k8s.io/v1beta1"


def setUpModule():
    global cluster, kubectl
    cluster = Cluster()
    kubectl = cluster.kubectl
    unittest.addModuleCleanup(cluster.stop)


def apply(version, kind, name, spec, *flags, code=0):
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    return kubectl("apply", *flags, "-f-", input=json.dumps(manifest), code=code)


def convert(request):
    version = request.asked["desiredAPIVersion"]
    field = "size" if version.endswith("v1") else "replicas"
    objects = [dict(one, apiVersion=version, spec={field: n for n in one.get("spec", {}).values()}) for one in request.asked["objects"]]
    return request.response(result={"status": "Success"}, convertedObjects=objects)


def metrics(request):
    version = "metrics.k8s.io/v1beta1"
    nodes = {"name": "nodes", "singularName": "", "kind": "NodeMetrics", "namespaced": False, "verbs": ["get", "list"]}
    usage = {"metadata": {"name": "one"}, "usage": {"cpu": "250m", "memory": "512Mi"}}
    return {
        METRICS: {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": [nodes]},
        METRICS + "/nodes": {"kind": "NodeMetricsList", "apiVersion": version, "items": [usage]},
    }.get(request.path.split("?")[0]) or request.send(404, b"")


class Installs(unittest.TestCase):
    def install(self, name, answer):
        backend = Backend(cluster, name, answer)
        self.manifest = (TESTS / f"backends/manifests/{name}.yaml").read_text().replace("$CA", cluster.ca_bundle)
        kubectl("apply", "-f-", input=self.manifest)
        self.addCleanup(kubectl, "delete", "--ignore-not-found", "-f-", input=self.manifest)
        return backend

    def test_a_certificate_manager_works_once_its_ca_is_injected(self):
        self.install("certificates", lambda r: r.response(allowed=bool(r.asked["object"]["spec"]), status={"message": "no issuer type"}))
        issuer = lambda name, spec, code=0: apply("certificates.test/v1", "Issuer", name, spec, code=code)
        self.assertIn("certificate signed by unknown authority", issuer("a", {"selfSigned": {}}, 1))
        injected = {"webhooks": [{"name": "webhook.certificates.test", "clientConfig": {"caBundle": cluster.ca_bundle}}]}
        kubectl("patch", "validatingwebhookconfiguration/certificates", "-p", json.dumps(injected))
        issuer("a", {"selfSigned": {}})
        kubectl("apply", "-f-", input=self.manifest)
        self.assertIn('"webhook.certificates.test" denied the request: no issuer type', issuer("b", {}, 1))

    def test_a_policy_engine_that_is_down_can_be_mended_or_removed(self):
        engine = self.install("policy", lambda r: r.response(allowed=r.asked.get("name") != "bad", warnings=["no owner label"]))
        self.assertIn("Warning: no owner label", kubectl("create", "configmap", "good"))
        self.assertIn("denied the request without explanation", kubectl("create", "configmap", "bad", code=1))
        engine.stop()
        self.assertIn('failed calling webhook "validation.policy.test"', kubectl("delete", "configmap", "good", code=1))
        kubectl("create", "configmap", "own", "-n", "policy")
        self.assertEqual(cluster.ok("GET", "/readyz"), "ok")
        cluster.ok("DELETE", ADMISSION + "/validatingwebhookconfigurations/policy", front_end=2)
        kubectl("delete", "configmap", "good")

    def test_a_sidecar_gets_defaults_and_the_token_of_its_pod(self):
        self.install("mesh", lambda r: r.patch({"op": "add", "path": "/spec/containers/-", "value": {"name": "proxy", "image": "proxy:1"}}))
        run = lambda *flags: json.loads(kubectl("run", *flags, "--image=app", "-ojson"))["spec"]["containers"]
        self.assertEqual(len(run("before")), 1)
        kubectl("label", "namespace", "default", "mesh=enabled")
        app, proxy = run("after")
        self.assertEqual((proxy["imagePullPolicy"], proxy["volumeMounts"]), ("IfNotPresent", app["volumeMounts"]))
        self.assertEqual(len(run("opted-out", "--labels=sidecar=false")), 1)

    def test_an_operator_serves_two_versions(self):
        operator = self.install("operator", convert)
        path = "/apis/operator.test/%s/namespaces/default/databases"
        specs = lambda version: [item["spec"] for item in cluster.ok("GET", path % version, front_end=2)["items"]]
        apply("operator.test/v1", "Database", "a", {"size": 1}, "--server-side", "--field-manager=old")
        apply("operator.test/v2", "Database", "b", {"replicas": 2})
        self.assertIn('conflict with "old"', apply("operator.test/v2", "Database", "a", {"replicas": 3}, "--server-side", code=1))
        self.assertEqual(specs("v1"), [{"size": 1}, {"size": 2}])
        operator.seen.clear()
        for _ in range(3):
            self.assertEqual(specs("v2"), [{"replicas": 1}, {"replicas": 2}])
        self.assertEqual([len(call["asked"]["objects"]) for call in operator.seen], [2], "one batch, for all readers")
        self.assertIn('crd_name="databases.operator.test",from_version="v1",to_version="v2"', cluster.ok("GET", "/metrics", front_end=2))
        operator.stop()
        cluster.ok("PATCH", path % "v1" + "/a", {"spec": {"size": 5}})
        self.assertIn("conversion webhook for operator.test/v1, Kind=Database failed", cluster.call("GET", path % "v2")[1]["message"])

    def test_a_metrics_server_feeds_kubectl_top_and_harms_nothing_when_down(self):
        server = self.install("metrics", metrics)
        cluster.ok("POST", "/api/v1/nodes", {"metadata": {"name": "one"}, "status": {"capacity": {"cpu": "1", "memory": "1Gi"}}})
        kubectl("wait", "--for=condition=Available", "apiservice/v1beta1.metrics.k8s.io")
        until("discovery", lambda: all("NodeMetrics" in cluster.discovery(front_end) for front_end in (1, 2)))
        self.assertEqual(kubectl("top", "nodes", "--no-headers").split(), ["one", "250m", "25%", "512Mi", "50%"])
        self.assertIn("NodeMetricsList", kubectl("get", "--raw", METRICS + "/nodes"))

        cluster.ok("GET", METRICS + "/nodes?mine", headers={"X-Remote-User": "somebody-else"})
        [call] = [call for call in server.seen if "mine" in call["path"]]
        self.assertEqual(call["headers"].get_all("X-Remote-User"), ["ann"])
        self.assertNotIn(TOKEN, str(call["headers"]))
        self.assertIn("front-proxy-client", str(call["peer"]["subject"]))
        published = cluster.ok("GET", "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication")["data"]
        self.assertEqual(published["requestheader-client-ca-file"], (cluster.dir / "pki/front-proxy-ca.crt").read_text())

        server.stop()
        kubectl("delete", "endpointslice", "metrics", "-n", "metrics")
        kubectl("wait", "--for=condition=Available=False", "apiservice/v1beta1.metrics.k8s.io")
        self.assertEqual(cluster.call("GET", METRICS + "/nodes")[0], 503)
        for path in "/readyz", "/apis", "/openapi/v3", "/api/v1/nodes":
            cluster.ok("GET", path)
        kubectl("delete", "namespace", "metrics")

    def test_a_policy_is_in_force_at_every_front_end_once_it_is_acknowledged(self):
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}
        policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
        cluster.ok("POST", ADMISSION + "/validatingadmissionpolicies", {"metadata": {"name": "no"}, "spec": policy})
        bindings = ADMISSION + "/validatingadmissionpolicybindings"
        create = lambda: cluster.call("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"generateName": "s"}}, front_end=2)[0]
        for _ in range(100):
            cluster.ok("POST", bindings, {"metadata": {"name": "no"}, "spec": {"policyName": "no", "validationActions": ["Deny"]}})
            self.assertEqual(create(), 422)
            cluster.ok("DELETE", bindings + "/no")
            self.assertEqual(create(), 201)


if __name__ == "__main__":
    unittest.main()
