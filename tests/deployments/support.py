"""Servers under the names kube-apiserver and etcd, with certificates that are not kuorum's. See deployments.rs."""
import http.server, json, os, re, subprocess, sys, tempfile, textwrap, unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/backends"))
from harness import BALANCER, TOKEN, Cluster, until  # noqa: E402, F401
from testbed import Process, dev_command, fetch  # noqa: E402, F401

KUORUM = os.environ["KUORUM_BIN"]


def run(*command, code=0, **options):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=900, **options)
    assert done.returncode == code, f"{command}: {done.returncode}: {done.stdout}{done.stderr}"
    return (done.stdout + done.stderr).strip()


def steps(heading):
    """The commands of each code block under a heading of docs/standalone.md."""
    section = (ROOT / "docs/standalone.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [re.sub(r"(?m)^\$ ", "", textwrap.dedent(block)) for block in re.findall(r"(?s)```console\n(.*?) *```", section)]


def get(url):
    """Status and text, as a probe gets them; status 0 without a connection."""
    answer = fetch(url, timeout=10)
    return answer.status, answer.body.decode() if answer.status else ""


def issue(path, subject, by=None, hosts=None):
    """path.crt and path.key: an authority, or a certificate signed `by` one."""
    path.parent.mkdir(parents=True, exist_ok=True)
    leaf = ["-CA", f"{by}.crt", "-CAkey", f"{by}.key", "-addext", "basicConstraints=CA:FALSE"] if by else []
    names = ["-addext", f"subjectAltName={hosts}"] if hosts else []
    run("openssl", "genrsa", "-traditional", "-out", f"{path}.key", 2048)
    run("openssl", "req", "-x509", "-key", f"{path}.key", "-subj", subject, "-out", f"{path}.crt", *leaf, *names)


class RejectAll(http.server.BaseHTTPRequestHandler):
    message = "not here"

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": False, "status": {"message": self.message}}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(review).encode())


class Case(unittest.TestCase):
    def setUp(self):
        assert not run("ip", "route", "show", "default"), "run this in a network namespace that leads nowhere"
        directory = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        self.addCleanup(directory.cleanup)
        self.dir = Path(directory.name)
        self.assets = self.dir / "assets"
        run(KUORUM, "assets", self.assets)

    def start(self, program, *flags):
        process = Process([self.assets / program, *flags], self.dir / "log", new_session=True)
        self.addCleanup(process.stop)
        return process

    def cluster(self):
        cluster = Cluster(stores=3)
        self.addCleanup(cluster.stop)
        return cluster

    def log(self):
        return (self.dir / "log").read_text()

    def wait_for(self, process, url):
        process.wait_until(url, lambda: get(url)[0] == 200)

    def kubectl(self, server, authority, user, arguments, code=0):
        return run(os.environ["KUBECTL"], "--kubeconfig=/dev/null", f"--cache-dir={self.dir}/cache", f"--server={server}",
                   f"--certificate-authority={authority}.crt", f"--client-certificate={user}.crt", f"--client-key={user}.key",
                   *arguments.split(), code=code)
