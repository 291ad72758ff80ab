"""kubectl, old and new, against the kubelet double: on a node that needs SPDY, and on one that takes WebSockets."""
import contextlib, fcntl, os, pty, random, re, select, signal, socket, ssl, struct, subprocess, sys, tempfile, termios, time, unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import ADDRESS, BALANCER, TESTS, TOKEN, Cluster, until

NODES = "plain", "extended"
PROGRAMS = [os.environ[name] for name in ("KUBECTL", "KUBECTL_OLDEST") if name in os.environ]


@contextlib.contextmanager
def running(command, **ends):
    with subprocess.Popen(command, **{"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0, **ends}) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def cluster_with_pods(*flags):
    """A running pod on each node, called like the node."""
    with contextlib.ExitStack() as stack:
        pki = stack.enter_context(tempfile.TemporaryDirectory())
        double = [sys.executable, "-B", TESTS / "oracle/streams.py", "--address", ADDRESS]
        subprocess.run([*double, "pki", pki], check=True)
        cluster = Cluster(f"--kubelet-certificate-authority={pki}/kubelet-ca.crt", *flags)
        stack.callback(cluster.stop)
        Path(pki, "client-ca.crt").write_text((cluster.dir / "pki/ca.crt").read_text())
        server = ["--server", f"https://127.0.0.1:{BALANCER + 1}", "--token", TOKEN]
        stack.enter_context(running([*double, "kubelet", "--pki", pki, *server], stdout=subprocess.DEVNULL))
        until("the nodes", lambda: cluster.call("GET", "/api/v1/nodes/nowhere")[0] == 200)
        pods = "/api/v1/namespaces/default/pods"
        for node in NODES:
            spec = {"nodeName": node, "containers": [{"name": "main", "image": "any", "stdin": True}]}
            cluster.ok("POST", pods, {"metadata": {"name": node}, "spec": spec})
            cluster.ok("PATCH", f"{pods}/{node}/status", {"status": {"phase": "Running", "podIP": ADDRESS}})
        yield cluster


def expect(source, pattern):
    seen = b""
    while not (found := re.search(pattern, seen)):
        more = select.select([source], [], [], 60)[0] and source.read(65536)
        assert more, f"no {pattern} in {seen}"
        seen += more
    return found


def everywhere(test):
    def for_each(self):
        for self.program in PROGRAMS:
            for pod in NODES:
                with self.subTest(kubectl=self.program, node=pod):
                    test(self, pod)
    return for_each


class Commands(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        cls.cluster = stack.enter_context(cluster_with_pods())

    def kubectl(self, *arguments, **options):
        return self.cluster.kubectl(*arguments, program=self.program, **options)

    def start(self, *arguments, **ends):
        return running(self.cluster.command(*arguments, program=self.program), **ends)

    @everywhere
    def test_logs(self, pod):
        self.assertEqual(self.kubectl("logs", pod, "--tail=2"), "two\nthree\n")
        with self.start("logs", "-f", pod) as logs:
            expect(logs.stdout, b"three\nmore\nmore\n")

    @everywhere
    def test_exec_passes_the_end_of_input_and_the_exit_code(self, pod):
        said = self.kubectl("exec", "-i", pod, "--", "sh", "-c", "wc -c; echo oh >&2; exit 7", input="abc", code=7)
        self.assertEqual(said, "3\noh\ncommand terminated with exit code 7\n")

    @everywhere
    def test_a_terminal_has_its_size(self, pod):
        master, slave = pty.openpty()
        resize = lambda rows: fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, 99, 0, 0))
        resize(31)
        script = 'for rows in 31 42; do until [ "$(stty size)" = "$rows 99" ]; do sleep 0.05; done; echo has $rows; done; read code; exit $code'
        with open(master, "r+b", 0) as terminal, self.start("exec", "-it", pod, "--", "sh", "-c", script, stdin=slave, stdout=slave, stderr=slave) as shell:
            os.close(slave)
            expect(terminal, b"has 31")
            resize(42)
            shell.send_signal(signal.SIGWINCH)
            expect(terminal, b"has 42")
            terminal.write(b"3\n")
            self.assertEqual(shell.wait(60), 3)

    @everywhere
    def test_attach(self, pod):
        self.assertIn("attached\nhello\n", self.kubectl("attach", "-i", pod, input="hello\n"))

    @everywhere
    def test_a_directory_is_copied_in_and_out(self, pod):
        data = random.Random(1).randbytes(3 << 20)
        with tempfile.TemporaryDirectory() as root:
            Path(root, "here/below").mkdir(parents=True)
            Path(root, "here/below/file").write_bytes(data)
            self.kubectl("cp", f"{root}/here", f"{pod}:{root}/there")
            self.kubectl("cp", f"{pod}:{root}/there", f"{root}/back")
            self.assertTrue(Path(root, "back/below/file").read_bytes() == data)

    @everywhere
    def test_port_forward_keeps_many_connections_apart(self, pod):
        def is_echoed(seed):
            data = random.Random(seed).randbytes(60000)
            with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as echo:
                connection.sendall(data)
                return echo.read(len(data)) == data

        with self.start("port-forward", pod, ":7") as forward, ThreadPoolExecutor(16) as pool:
            port = int(expect(forward.stdout, rb"127.0.0.1:(\d+) ->")[1])
            self.assertTrue(all(pool.map(is_echoed, range(64))))


class Life(unittest.TestCase):
    def test_the_limit_of_bytes_per_second(self):
        with cluster_with_pods("--max-connection-bytes-per-sec=200000") as cluster:
            for pod in NODES:
                began, text = time.monotonic(), "x" * 400_000
                self.assertEqual(len(cluster.kubectl("exec", "-i", pod, "--", "cat", input=text)), len(text))
                # All but the last chunk have had their time.
                self.assertGreater(time.monotonic() - began, 1.5, pod)

    def test_a_revoked_certificate_loses_its_streams(self):
        with cluster_with_pods() as cluster, contextlib.ExitStack() as stack:
            cats = [stack.enter_context(running(cluster.command("exec", "-i", pod, "--", "cat"))) for pod in NODES]
            for cat in cats:
                cat.stdin.write(b"open")
                expect(cat.stdout, b"open")
            revoke = "pki", "revoke", "--dir", cluster.dir / "pki", cluster.dir / "kubeconfig-1"
            subprocess.run([os.environ["KUORUM_BIN"], *revoke], check=True, capture_output=True)
            until("the end of both sessions", lambda: all(cat.poll() is not None for cat in cats))
            self.assertIn("Unauthorized", cluster.kubectl("get", "--raw=/api", code=1))

    def test_a_stream_outlives_certificates_and_the_store_and_ends_with_the_drain(self):
        with cluster_with_pods("--shutdown-delay-duration=3s") as cluster, running(cluster.command("exec", "-i", "plain", "--", "cat")) as cat:
            def is_alive(when):
                cat.stdin.write(when)
                expect(cat.stdout, when)

            is_alive(b"at first")
            self.assertRegex(cluster.ok("GET", "/metrics"), r'apiserver_longrunning_requests\{.*subresource="exec".*\} 1')
            subprocess.run([os.environ["KUORUM_BIN"], "pki", "rotate", "--dir", cluster.dir / "pki"], check=True, capture_output=True)
            renewed = (cluster.dir / "pki/apiserver.crt").read_text().split()[2]
            until("the new certificate", lambda: renewed in ssl.get_server_certificate(("127.0.0.1", BALANCER + 1)))
            is_alive(b"with new certificates")
            os.kill(cluster.pid("storage-1"), signal.SIGKILL)
            until("the loss to be noticed", lambda: cluster.call("GET", "/readyz")[0] != 200)
            is_alive(b"without a store")
            os.kill(cluster.pid("apiserver-1"), signal.SIGTERM)
            until("the drain", lambda: cluster.call("GET", "/readyz/shutdown")[0] != 200)
            is_alive(b"during the delay")
            self.assertNotEqual(cat.wait(30), 0, "a command that was cut off has not succeeded")


if __name__ == "__main__":
    unittest.main()
