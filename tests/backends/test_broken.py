"""A webhook that is wrong or slow fails the requests that need it, and no others. It is reached at its endpoint."""
import base64, contextlib, gzip, json, os, select, socket, socketserver, threading, unittest
from concurrent.futures import ThreadPoolExecutor

from harness import ADMISSION, TOKEN, Backend, Cluster, until

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
HOOK = ADMISSION + "/mutatingwebhookconfigurations"
ENDPOINT = "10.99.0.10", 8443
# Only the proxy knows this name.
URL = "https://broken.broken.svc"
FILES = {
    "hook.json": {
        "apiVersion": "v1", "kind": "Config", "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": URL + "/review", "certificate-authority": "$DIR/ca.crt"}}]},
    "authorization.json": {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": [
        {"type": "Webhook", "name": "hook", "webhook": {
            "timeout": "10s", "failurePolicy": "Deny", "subjectAccessReviewVersion": "v1",
            "matchConditionSubjectAccessReviewVersion": "v1", "matchConditions": [{"expression": "request.user == 'eve'"}],
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "$DIR/hook.json"}}},
        {"type": "RBAC", "name": "rbac"}]},
}


class Proxy(socketserver.BaseRequestHandler):
    def handle(self):
        assert self.request.recv(4096).startswith(b"CONNECT broken.broken.svc:443 ")
        with contextlib.suppress(OSError), socket.create_connection(ENDPOINT) as server:
            self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {self.request: server, server: self.request}
            while data := (ready := select.select(other, [], [])[0][0]).recv(65536):
                other[ready].sendall(data)


def issuer_that_has_moved(request):
    documents = {"/moved": {"issuer": URL, "jwks_uri": URL + "/keys"}, "/keys": {"keys": []}}
    return documents.get(request.path) or request.send(302, b"", {"Location": "/moved"})


def setUpModule():
    global cluster, backend
    proxy = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    os.environ.update(HTTPS_PROXY="http://%s:%d" % proxy.server_address, NO_PROXY="127.0.0.1")
    cluster = Cluster(
        "--enable-aggregator-routing", "--max-requests-inflight=20", "--max-mutating-requests-inflight=10",
        "--authentication-token-webhook-config-file=$DIR/hook.json", "--authorization-config=$DIR/authorization.json",
        f"--oidc-issuer-url={URL}", "--oidc-client-id=k", "--oidc-ca-file=$DIR/ca.crt",
        "--disable-admission-plugins=ValidatingAdmissionWebhook", files=FILES)
    unittest.addModuleCleanup(cluster.stop)
    backend = Backend(cluster, "broken", issuer_that_has_moved)
    until("OIDC to start behind the proxy", lambda: [call["path"] for call in backend.seen].count("/keys") >= 2)
    cluster.kubectl("create", "clusterrolebinding", "bob", "--clusterrole=cluster-admin", "--user=bob")
    cluster.ok("POST", HOOK, {"metadata": {"name": "broken"}, "webhooks": [{
        "name": "hook.broken.test", "admissionReviewVersions": ["v1"], "sideEffects": "None", "timeoutSeconds": 30,
        "clientConfig": {"caBundle": cluster.ca_bundle, "service": {"namespace": "broken", "name": "broken"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps", "pods"]}],
        "objectSelector": {"matchLabels": {"hook": "yes"}}}]})


def create(name, hook="yes", query=""):
    """As somebody whom priority and fairness does not exempt."""
    body = {"metadata": {"name": name, "labels": {"hook": hook}}}
    return cluster.call("POST", CONFIG_MAPS + query, body, headers={"Impersonate-User": "bob"})


def reviews():
    """The objects of the admission calls so far. The backend is also the token webhook and the OIDC issuer."""
    return [call["asked"].get("name") for call in backend.seen if call["asked"]]


def endless(request):
    request.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n")
    while True:
        request.wfile.write(b" " * 65536)


def doubling(request):
    copies = [{"op": "copy", "from": "/data", "path": f"/data/{i}"} for i in range(40)]
    return request.patch({"op": "add", "path": "/data", "value": {"a": "x" * 1000}}, *copies)


def setting(path, value):
    return lambda request: request.patch({"op": "add", "path": path, "value": value})


class Broken(unittest.TestCase):
    def test_an_authorizer_that_says_nothing_fails_closed(self):
        ask = lambda: cluster.call("GET", "/api", headers={"Impersonate-User": "eve"})[0]
        backend.answer = lambda request: request.send(200, b"")
        self.assertIn(ask(), (403, 500))
        backend.answer = lambda request: {**request.review, "status": {"allowed": False}}
        self.assertEqual(ask(), 200)

    def test_the_error_of_an_authenticator_is_not_remembered(self):
        for status, code in ({"error": "database is down"}, 401), ({"authenticated": True, "user": {"username": "cy"}}, 200):
            backend.answer = lambda request: {**request.review, "status": status}
            self.assertEqual(cluster.call("GET", "/api", headers={"Authorization": "Bearer of-cy"})[0], code)

    def test_what_is_not_enforced_is_not_accepted_in_silence(self):
        manifest = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "a"}}
        self.assertRegex(cluster.kubectl("create", "-f-", input=json.dumps(manifest)), "Warning: .*ValidatingAdmissionWebhook")

    def test_wrong_answers_are_errors_and_store_nothing(self):
        packed = gzip.compress(b" " * (200 << 20), 1)
        for name, answer, words in [
            ("endless", endless, "longer than"),
            ("compressed", lambda r: r.send(200, packed, {"Content-Encoding": "gzip"}), "failed calling webhook"),
            ("empty", lambda r: r.send(200, b""), "failed calling webhook"),
            ("deep", lambda r: r.send(200, b"[" * 100000), "failed calling webhook"),
            ("text", lambda r: r.response(allowed="true"), "AdmissionResponse.response.allowed of type bool"),
            ("uid", lambda r: r.response(allowed=True, uid="other"), "expected response.uid"),
            ("redirect", lambda r: r.send(307, b"", {"Location": "https://127.0.0.1:1/elsewhere"}), "another host"),
            ("circle", lambda r: r.send(307, b"", {"Location": "/again"}), "stopped after 10 redirects"),
            ("doubling", doubling, "copy"),
            ("namespace", setting("/metadata/namespace", "kube-system"), "namespace"),
            ("invalid", setting("/data", {"no key": ""}), "a valid config key"),
        ]:
            with self.subTest(name):
                backend.answer = answer
                self.assertIn(words, create(name)[1]["message"])
                self.assertEqual(cluster.ok("GET", f"/api/v1/configmaps?fieldSelector=metadata.name={name}")["items"], [])
        self.assertFalse([call for call in backend.seen if  TOKEN in str(call["headers"])])
        self.assertLess(cluster.memory_mb("VmHWM"), 200)

    def test_a_busy_webhook_is_asked_again_if_it_says_when(self):
        for code, headers, calls in (429, {"Retry-After": 0}, 11), (503, {}, 1), (400, {"Retry-After": 0}, 1):
            backend.answer = lambda request: request.send(code, b"", headers)
            self.assertEqual(create(f"busy-{code}")[0], 500)
            self.assertEqual(sum(f"busy-{code}" in str(call["asked"]) for call in backend.seen), calls)
        answers = [lambda request: request.send(503, b"", {"Retry-After": 1}), lambda request: request.response(allowed=True)]
        backend.answer = lambda request: answers.pop(0)(request)
        self.assertEqual(create("patient")[0], 201)

    def test_a_patch_may_be_a_list_of_bytes_or_wrapped_base64(self):
        data = {"a": "b" * 100}
        patch = json.dumps([{"op": "add", "path": "/data", "value": data}]).encode()
        for name, encoded in ("bytes", list(patch)), ("wrapped", base64.encodebytes(patch).decode()):
            backend.answer = lambda request: request.response(allowed=True, patchType="JSONPatch", patch=encoded, warnings=[None])
            self.assertEqual(create(name)[1].get("data"), data)

    def test_owners_that_a_webhook_has_damaged_are_restored(self):
        backend.answer = lambda request: request.patch({"op": "remove", "path": "/metadata/managedFields/0/fieldsType"})
        manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "owned", "labels": {"hook": "yes"}}}
        self.assertIn("Warning: .metadata.managedFields was in an invalid state", cluster.kubectl("create", "-f-", input=json.dumps(manifest)))
        self.assertEqual(cluster.ok("GET", CONFIG_MAPS + "/owned")["metadata"]["managedFields"][0]["fieldsType"], "FieldsV1")

    def test_an_exported_object_can_be_tried_and_its_uid_is_not_shown(self):
        backend.answer = lambda request: request.response(allowed="uid" not in request.asked["object"]["metadata"])
        exported = {"metadata": {"name": "exported", "labels": {"hook": "yes"}, "uid": "old", "resourceVersion": "5"}}
        self.assertEqual(cluster.call("POST", CONFIG_MAPS + "?dryRun=All", exported)[0], 201)

    def test_a_deletion_that_is_under_way_is_not_asked_about_again(self):
        pods, spec = "/api/v1/namespaces/default/pods", {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}
        backend.answer = lambda request: request.response(allowed=True)
        cluster.ok("POST", pods, {"metadata": {"name": "p", "labels": {"hook": "yes"}}, "spec": spec})
        cluster.ok("DELETE", pods + "/p")
        backend.answer = lambda request: request.response(allowed=False)
        self.assertEqual([cluster.call("DELETE", pods + "/p" + query)[0] for query in ("", "?gracePeriodSeconds=0")], [200, 400])

    def test_a_patch_cannot_change_what_an_object_is(self):
        create("kept", hook="no")
        for path in "/metadata/name", "/metadata/namespace", "/metadata/uid":
            backend.answer = setting(path, "other")
            code, answer = cluster.call("PATCH", CONFIG_MAPS + "/kept", {"metadata": {"labels": {"hook": "yes"}}})
            self.assertIn(code, (400, 409, 422), answer)

    def test_creates_do_not_wait_for_a_fence_because_a_webhook_is_configured(self):
        fenced = lambda: int(cluster.ok("GET", "/metrics").split("\nkuorum_store_fenced_reads_total ")[1].split()[0])
        before = fenced()
        self.assertEqual({create(f"unfenced-{i}", hook="no")[0] for i in range(100)}, {201})
        # The front-end reads for itself now and then.
        self.assertLess(fenced() - before, 100)

    def test_a_write_ends_although_the_configuration_changes_during_every_call(self):
        def reconfigure_and_respond(request):
            cluster.ok("PATCH", HOOK + "/broken", {"metadata": {"labels": {"call": request.asked["uid"]}}})
            return request.response(allowed=request.asked["name"] != "denied")

        backend.answer = reconfigure_and_respond
        path = CONFIG_MAPS + "/admitted"
        for name, write, code in [
            ("denial", lambda: create("denied"), 400),
            ("dry run", lambda: create("admitted", query="?dryRun=All"), 201),
            ("create", lambda: create("admitted"), 201),
            ("update", lambda: cluster.call("PATCH", path, {"data": {"a": "b"}}), 200),
            ("no-op", lambda: cluster.call("PATCH", path, {"data": {"a": "b"}}), 200),
            ("delete", lambda: cluster.call("DELETE", path), 200),
        ]:
            with self.subTest(name):
                backend.seen.clear()
                self.assertEqual(write()[0], code)
                # A dry run begins with a fence, so it is never repeated.
                calls = 1 if name == "dry run" else 2
                self.assertEqual(len(reviews()), calls)

    def test_those_who_wait_for_a_webhook_hold_no_seats_and_few_connections(self):
        go_on = threading.Event()
        backend.answer = lambda request: go_on.wait() and request.response(allowed=True)
        backend.seen.clear()
        with ThreadPoolExecutor(200) as pool:
            try:
                waiting = [pool.submit(create, f"waits-{i}") for i in range(200)]
                until("the webhook to be busy", lambda: len(reviews()) >= 128, 20)
                self.assertEqual(create("passes", hook="no")[0], 201)
                self.assertIn(create("hurried", query="?timeout=1s")[0], (500, 504))
                self.assertEqual(len(reviews()), 128, reviews())
            finally:
                go_on.set()
        self.assertEqual({answer.result()[0] for answer in waiting}, {201})


if __name__ == "__main__":
    unittest.main()
