"""A cluster with two front-ends, and HTTPS servers behind its Services. For a network namespace: see backends.rs."""
import base64, http.server, itertools, json, os, re, socket, ssl, subprocess, sys, threading
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
sys.path[:0] = str(TESTS / "oracle"), str(TESTS / "support")
import testbed  # noqa: E402
from testbed import until  # noqa: E402
from oracle import certificate  # noqa: E402

ADDRESS = "10.99.0.1"
BALANCER = 16443
TOKEN = "secret-of-ann"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"
# client-go logs this if the empty first message of a WebSocket arrives before it has created its streams.
EARLY_MESSAGE = re.compile(r"^E\d{4} .* Unknown stream id \d+, discarding message\n", re.MULTILINE)


class Cluster:
    def __init__(self, *flags, files={}, stores=1):
        """`$DIR` in flags and files is where the files, and the backends' `ca.crt`, are."""
        outside = subprocess.check_output(["ip", "route", "show", "default"])
        assert not outside, "run this in a network namespace that leads nowhere"
        self.stack = testbed.KuorumStack(os.environ["KUORUM_BIN"], front_ends=2, members=stores)
        self.stack.base_port = BALANCER
        self.dir, self.pid = self.stack.directory, self.stack.pid
        self.routes_to_endpoints = "--enable-aggregator-routing" in flags
        self.tls = testbed.tls_context()
        (self.dir / "tokens.csv").write_text(f'{TOKEN},ann,ann-uid,"system:masters"\n')
        certificate(self.dir, "ca")
        self.ca_bundle = base64.b64encode((self.dir / "ca.crt").read_bytes()).decode()
        for name, content in files.items():
            (self.dir / name).write_text(json.dumps(content).replace("$DIR", str(self.dir)))
        flags = [flag.replace("$DIR", str(self.dir)) for flag in flags]
        self.stack.up([f"--token-auth-file={self.dir}/tokens.csv", *flags])
        until("the default account", lambda: self.call("GET", "/api/v1/namespaces/default/serviceaccounts/default")[0] == 200)

    def stop(self):
        self.stack.down()
        logs = "".join(log.read_text() for log in self.dir.glob("*.log"))
        self.stack.close()
        assert "panicked" not in logs and TOKEN not in logs, logs

    def memory_mb(self, field="VmRSS"):
        status = Path(f"/proc/{self.pid('apiserver-1')}/status").read_text()
        return int(status.split(field + ":")[1].split()[0]) / 1024

    def call(self, method, path, body=None, front_end=1, headers={}):
        with testbed.Client(f"https://127.0.0.1:{BALANCER + front_end}", TOKEN) as client:
            answer = client.send(testbed.Request(method, path, body, accept="*/*", headers=tuple(headers.items())))
        return answer.status, answer.body.decode() if answer.json is None else answer.json

    def ok(self, *request, **options):
        code, answer = self.call(*request, **options)
        assert code < 300, answer
        return answer

    def discovery(self, front_end=1):
        accept = {"Accept": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}
        return str(self.ok("GET", "/apis", headers=accept, front_end=front_end))

    def command(self, *arguments, program=None):
        return [program or os.environ["KUBECTL"], f"--kubeconfig={self.dir}/kubeconfig-1", f"--cache-dir={self.dir}/cache", *arguments]

    def kubectl(self, *arguments, code=0, input="", program=None):
        done = subprocess.run(self.command(*arguments, program=program), input=input, capture_output=True, text=True, timeout=120)
        assert done.returncode == code, f"kubectl {arguments}: {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + EARLY_MESSAGE.sub("", done.stderr)


class Backend(http.server.ThreadingHTTPServer):
    """Stands for the pods of the Service `name` in the namespace `name`. `answer(request)` returns JSON, or writes itself."""

    request_queue_size = 1024
    hosts = itertools.count(10)

    def __init__(self, cluster, name, answer):
        cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        service = cluster.ok("POST", f"/api/v1/namespaces/{name}/services", {"metadata": {"name": name}, "spec": {"ports": [{"port": 443}]}})
        pod = f"10.99.0.{next(self.hosts)}"
        cluster.ok("POST", f"/apis/discovery.k8s.io/v1/namespaces/{name}/endpointslices", {
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4", "ports": [{"port": 8443}], "endpoints": [{"addresses": [pod], "conditions": {"ready": True}}]})
        # The address may be that of a deleted Service, and then the interface has it already.
        subprocess.run(["ip", "addr", "replace", service["spec"]["clusterIP"], "dev", "lo"], check=True)
        super().__init__((pod, 8443) if cluster.routes_to_endpoints else (service["spec"]["clusterIP"], 443), Request)
        certificate(cluster.dir, name, f"DNS:{name}.{name}.svc")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=cluster.dir / "pki/front-proxy-ca.crt")
        tls.verify_mode = ssl.CERT_OPTIONAL
        tls.load_cert_chain(cluster.dir / f"{name}.crt", cluster.dir / f"{name}.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.answer, self.seen, self.connections = answer, [], set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *request):
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(*request)

    def stop(self):
        self.shutdown()
        self.server_close()
        for connection in list(self.connections):
            socket.socket.shutdown(connection, socket.SHUT_RDWR)


class Request(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.server.connections.add(self.connection)
        try:
            super().handle()
        finally:
            self.server.connections.discard(self.connection)

    def do_POST(self):
        self.review = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        self.asked = self.review.get("request")
        self.server.seen.append({"path": self.path, "headers": self.headers, "asked": self.asked, "peer": self.connection.getpeercert()})
        if (answer := self.server.answer(self)) is not None:
            self.send(200, json.dumps(answer).encode())

    do_GET = do_DELETE = do_POST

    def send(self, code, body, headers={}):
        self.send_response(code)
        for name, value in {"Content-Type": "application/json", "Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def response(self, **fields):
        return {"apiVersion": self.review["apiVersion"], "kind": self.review["kind"], "response": {"uid": self.asked["uid"], **fields}}

    def patch(self, *operations):
        return self.response(allowed=True, patchType="JSONPatch", patch=base64.b64encode(json.dumps(operations).encode()).decode())

    def log_message(self, *_):
        pass
