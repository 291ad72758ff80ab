"""/ui/ in Chromium, through `kubectl proxy`. KUORUM_SCREENSHOTS names a directory for pictures."""
import base64, itertools, json, os, re, shutil, signal, unittest
from pathlib import Path
import websocket
from support import BALANCER, KUORUM, Case, get, until

BROWSER = next(filter(None, map(shutil.which, ["chromium-headless-shell", "chromium", "google-chrome"])), None)


class Tab:
    """Over the DevTools protocol."""

    def __init__(self):
        tab = until("a tab", lambda: [tab for tab in json.loads(get("http://127.0.0.1:9222/json")[1]) if tab["type"] == "page"])[0]
        self.socket = websocket.create_connection(tab["webSocketDebuggerUrl"], 60, suppress_origin=True, http_no_proxy=["*"])
        self.ids, self.complaints = itertools.count(), []
        self.call("Log.enable")

    def call(self, method, **params):
        self.socket.send(json.dumps({"id": next(self.ids), "method": method, "params": params}))
        while "id" not in (message := json.loads(self.socket.recv())):
            self.complaints.append(message)
        return message["result"]

    def value(self, expression):
        return self.call("Runtime.evaluate", expression=expression)["result"].get("value")

    def text(self, selector):
        return self.value(f"document.querySelector('{selector}')?.innerText") or ""

    def summaries(self):
        return self.value("[...document.querySelectorAll('#problems .summary')].map(e => e.innerText).join('\\n')")

    def show(self, name, width, height, scheme):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        if directory := os.environ.get("KUORUM_SCREENSHOTS"):
            Path(directory, name + ".png").write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
        assert self.value("[...document.querySelectorAll('html, section')].every(e => e.scrollWidth <= e.clientWidth)"), name
        return self.value("Number(getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0])")


class Page(Case):
    def test_rights(self):
        cluster, paths = self.cluster(), ["/ui/", "/ui/state", "/ui/page.js", "/ui/page.css"]
        as_bob = lambda path: cluster.call("GET", path, headers={"Impersonate-User": "bob"})[0]
        for path in ["/ui", "/%75i/state", *paths]:
            self.assertEqual((get(f"https://127.0.0.1:{BALANCER + 1}{path}")[0], as_bob(path)), (403, 403), path)
        cluster.kubectl("create", "clusterrole", "kuorum-ui", "--verb=get", "--non-resource-url=/ui/*")
        cluster.kubectl("create", "clusterrolebinding", "kuorum-ui", "--clusterrole=kuorum-ui", "--user=bob")
        until("bob's rights", lambda: all(as_bob(path) == 200 for path in paths))
        self.assertEqual(cluster.call("POST", "/ui/state")[0], 405)

    @unittest.skipUnless(BROWSER, "SKIPPED: no Chromium")
    def test_in_a_browser(self):
        cluster = self.cluster()
        cluster.ok("POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"name": "large"}, "data": {"a": "x" * 900_000}})
        owner = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "<b>w</b>", "uid": "1"}
        cluster.ok("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "kept", "ownerReferences": [owner]}})
        leader = cluster.ok("GET", "/ui/state")["controllersLeader"]
        port = int(leader.split("_")[1])
        proxy = self.start(*cluster.command("proxy", f"--server=https://127.0.0.1:{port}"))
        self.wait_for(proxy, "http://127.0.0.1:8001/livez")
        # Chromium's sandbox does not start for root, which the test is in its namespace.
        browser = self.start(BROWSER, "--headless", "--no-sandbox", "--remote-debugging-port=9222", f"--user-data-dir={self.dir}/profile", "about:blank")
        self.wait_for(browser, "http://127.0.0.1:9222/json")
        tab = Tab()
        self.addCleanup(tab.socket.close)
        tab.call("Page.navigate", url="http://127.0.0.1:8001/ui/")
        # Other tests share the machine, which the page rightly reports.
        is_only_slow = lambda: re.fullmatch(r"(.*(short of CPU|slow).*\n?)+", tab.summaries())
        until("a healthy cluster", lambda: (tab.text("#verdict") == "Healthy" or is_only_slow()) and "learner" not in tab.text("#members"))
        roles = dict(row.split()[:2] for row in tab.text("#members").splitlines())
        self.assertEqual(sorted(roles.values()), ["follower", "follower", "leader"])
        until("two ready front-ends", lambda: len(re.findall(r"\t127\.0\.0\.1:\d+\tready\t", tab.text("#front-ends"))) == 2)
        self.assertEqual(tab.text("#tolerance"), "1 more member may fail")
        self.assertRegex(tab.text("#certificates"), r"certificate expires in 36\d days")
        self.assertRegex(tab.text("#kinds"), r"^configmaps\t\d+\t9\d\d kB")
        until("usage", lambda: re.search(r"^configmaps\t\d+\t9\d\d kB", tab.text("#resources")))
        rates = r"LIST\t[\d,]+\t[\d.,]+\t[\d.]+ ms\t≤ "
        until("rates", lambda: cluster.ok("GET", "/api/v1/pods", front_end=port - BALANCER) and re.search(rates, tab.text("#requests")))
        self.assertEqual(tab.text("#backups"), "No continuous backup is running")
        store = cluster.dir / "pki/store"
        self.start(KUORUM, "ctl", "backup", "run", self.dir / "backup", f"--endpoints=https://127.0.0.1:{BALANCER + 101}",
                   f"--cacert={store}/ca.crt", f"--cert={store}/backup.crt", f"--key={store}/backup.key")
        until("a backup", lambda: re.fullmatch(r"Backup default is [\d.]+ m?s behind", tab.text("#backups")))
        until("a stuck object", lambda: re.search(r'default/kept\t.*Widget "<b>w</b>" cannot be resolved', tab.text("#stuck")))
        self.assertRegex(tab.text("#clients"), r"kubernetes-admin\t")
        self.assertGreater(tab.show("desk", 1280, 720, "light"), 200)

        markup = "<img src=x onerror=alert(1)>"
        for _ in range(110):
            cluster.call("GET", "/api/v1/namespaces/default/pods", headers={"User-Agent": markup})
            cluster.call("GET", "/api/v1/namespaces/default/pods/missing", headers={"User-Agent": markup})
        # A loop is a note, unless the machine is busy enough for it to harm others.
        until("a loop of lists", lambda: re.search(f"(?s)(?=.*loop of lists).*{re.escape(markup)}", tab.text("#problems") + tab.text("#notes")))
        until("the failures' status code", lambda: "\t110\t404 (110)\t" in tab.text("#clients"))
        self.assertEqual(tab.value("document.images.length"), 0, "a client's text stays text")

        first, second = (name for name, role in roles.items() if role == "follower")
        os.kill(cluster.pid(first), signal.SIGKILL)
        until("a lost member", lambda: f"{first}: no connection" in tab.text("#problems"))
        self.assertEqual(tab.text("#verdict"), "Needs attention")
        self.assertEqual(tab.text("#tolerance"), "no more members may fail")
        self.assertLess(tab.show("phone", 390, 844, "dark"), 50)
        os.kill(cluster.pid(second), signal.SIGKILL)
        until("a lost majority", lambda: tab.text("#verdict") == "No quorum")
        self.assertEqual(tab.complaints, [], "nothing was blocked or failed to load")
        proxy.kill()
        until("a lost front-end", lambda: tab.text("#verdict") == "No response")


if __name__ == "__main__":
    unittest.main()
