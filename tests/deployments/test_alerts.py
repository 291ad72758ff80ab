"""A real Prometheus on a cluster that falls ill. KUORUM_MIXINS: rule files of kubernetes-mixin and etcd-mixin, `:` between."""
import json, os, signal, unittest
from pathlib import Path
from urllib.parse import quote
import yaml
from support import BALANCER, KUORUM, ROOT, TOKEN, Case, get, run, until

TOOLS = {path.name: path for path in Path(os.environ["KUORUM_TOOLS"]).glob("debian-prom*/usr/bin/*")}
MIXINS = [Path(path) for path in os.environ.get("KUORUM_MIXINS", "").split(":") if path]
OURS = ROOT / "deploy/monitoring"
PROMETHEUS = "http://127.0.0.1:9090"
# The series that the mixins select, as far as a healthy cluster has them.
SELECTED = """apiserver_request_total{verb="POST",code="201"} apiserver_request_sli_duration_seconds_bucket{scope="resource",le="1"}
    apiserver_request_sli_duration_seconds_bucket{scope="namespace",le="5"} apiserver_request_sli_duration_seconds_bucket{scope="cluster",le="30"}
    apiserver_client_certificate_expiration_seconds_bucket kubernetes_build_info etcd_server_has_leader etcd_server_leader_changes_seen_total
    etcd_server_proposals_failed_total etcd_disk_wal_fsync_duration_seconds_bucket etcd_disk_backend_commit_duration_seconds_bucket
    etcd_network_peer_round_trip_time_seconds_bucket{To!=""} grpc_server_handled_total{grpc_code="OK"} grpc_server_handling_seconds_bucket
    etcd_mvcc_db_total_size_in_bytes>=etcd_mvcc_db_total_size_in_use_in_bytes etcd_server_quota_backend_bytes""".split()
OWN_SERIES = ["kuorum_stands_still", "kuorum_file_reload_failed", "kuorum_member_clock_skew_seconds", "kuorum_front_end_clock_skew_seconds"]
# The jobs of front-ends and members: under Compose and in the manual, and of the Helm releases `kuorum` and `shop`.
JOBS = [("apiserver", "etcd"), ("kuorum", "kuorum-store"), ("shop-kuorum", "shop-kuorum-store")]
# About programs that do not run here, and a forecast of hours from seconds.
BESIDE_THE_POINT = {"KubeletDown", "KubeSchedulerDown", "KubeControllerManagerDown", "KubeProxyDown", "etcdExcessiveDatabaseGrowth"}


def api(path):
    status, text = get(f"{PROMETHEUS}/api/v1/{path}")
    assert status == 200, text
    return json.loads(text)["data"]


def query(expression):
    return api("query?query=" + quote(expression))["result"]


def rules():
    return [rule for group in api("rules")["groups"] for rule in group["rules"]]


def alerts():
    """Pending ones too: their conditions hold."""
    return {alert["labels"]["alertname"] for alert in api("alerts")["alerts"]} - BESIDE_THE_POINT


@unittest.skipUnless({"prometheus", "promtool"} <= TOOLS.keys(), "SKIPPED: no Prometheus")
class Alerts(Case):
    def scrape(self, cluster):
        files = [OURS / "rules.yaml"]
        for number, path in enumerate(MIXINS):
            document = yaml.safe_load(path.read_text())
            groups = [{**group, "interval": "2s"} for group in document.get("spec", document)["groups"]]
            files.append(self.dir / f"mixin-{number}.yaml")
            files[-1].write_text(json.dumps({"groups": groups}))
        pki = cluster.dir / "pki"
        job = lambda name, *ports: {"job_name": name, "scheme": "https", "static_configs": [{"targets": [f"127.0.0.1:{BALANCER + n}" for n in ports]}]}
        config = self.dir / "prometheus.yaml"
        config.write_text(json.dumps({"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": files, "scrape_configs": [
            {**job("apiserver", 1, 2), "bearer_token": TOKEN, "tls_config": {"ca_file": pki / "ca.crt"}},
            {**job("etcd", 101, 102, 103), "tls_config": {
                "ca_file": pki / "store/ca.crt", "cert_file": pki / "store/operator.crt", "key_file": pki / "store/operator.key"}},
        ]}, default=str))
        print(run(TOOLS["promtool"], "check", "config", config))
        flags = f"--config.file={config}", f"--storage.tsdb.path={self.dir}/series", "--web.listen-address=127.0.0.1:9090"
        self.wait_for(self.start(TOOLS["prometheus"], *flags), f"{PROMETHEUS}/-/ready")

    def expect(self, ours, theirs):
        wanted = ours | (theirs if MIXINS else set())
        until(wanted, lambda: wanted <= alerts())
        print("alerts:", sorted(alerts()))

    def test_only_lasting_clock_skew_fires(self) -> None:
        series = {
            'kuorum_member_clock_skew_seconds{instance="behind"}': "-30+0x10",
            'kuorum_member_clock_skew_seconds{instance="close"}': "0.9+0x10",
            'kuorum_front_end_clock_skew_seconds{instance="ahead"}': "7200+0x10",
            'kuorum_front_end_clock_skew_seconds{instance="briefly"}': "0+0x8 7200 7200",
        }
        self.assert_fires("KuorumClockSkew", series, ["ahead", "behind"])

    def test_only_a_reload_that_keeps_failing_fires(self) -> None:
        series = {
            'kuorum_file_reload_failed{instance="broken"}': "1+0x10",
            'kuorum_file_reload_failed{instance="being-renewed"}': "0+0x9 1",
        }
        self.assert_fires("KuorumFileReloadFailed", series, ["broken"])

    def test_dead_servers_fire_under_the_job_names_of_every_deployment(self) -> None:
        for front_ends, members in JOBS:
            series = {
                f'up{{job="{front_ends}", instance="dead-front-end"}}': "1 0x9",
                f'up{{job="{front_ends}", instance="restarted-front-end"}}': "1x7 0 0 1",
                f'up{{job="{members}", instance="dead-member"}}': "1 0x9",
                f'up{{job="{members}", instance="member"}}': "1x10",
                'up{job="node", instance="another-program"}': "0x10",
            }
            self.assert_fires("KuorumFrontEndDown", series, ["dead-front-end"])
            self.assert_fires("KuorumMemberDown", series, ["dead-member"])
            self.assert_fires("KuorumAPIDown|KuorumStoreDown", series, [])

    def test_a_job_whose_targets_are_all_dead_or_gone_fires_beside_a_healthy_one(self) -> None:
        healthy = {'up{job="other-kuorum", instance="a"}': "1x10", 'up{job="other-kuorum-store", instance="a"}': "1x10"}
        for front_ends, members in JOBS:
            for values in ["1 0x9", "0x10", "1 1 stale"]:
                series = healthy | {f'up{{job="{job}", instance="{name}"}}': values for job in (front_ends, members) for name in "ab"}
                self.assert_fires("KuorumAPIDown", series, [front_ends], label="job")
                self.assert_fires("KuorumStoreDown", series, [members], label="job")

    def test_a_member_that_is_left_without_a_leader_does_not_keep_the_store_up(self) -> None:
        series = {
            'up{job="etcd", instance="alone"}': "1x10",
            'etcd_server_has_leader{job="etcd", instance="alone"}': "1 0x9",
            'up{job="kuorum-store", instance="electing"}': "1x10",
            'etcd_server_has_leader{job="kuorum-store", instance="electing"}': "1x9 0",
        }
        self.assert_fires("KuorumStoreDown", series, ["etcd"], label="job")

    def test_only_a_lasting_share_of_server_errors_fires(self) -> None:
        failures = {
            "apiserver": ("500", "0+10x10"),
            "kuorum-rarely": ("500", "0+1x10"),
            "kuorum-briefly": ("503", "0x5 100x4"),
            "kuorum-denying": ("403", "0+100x10"),
        }
        series = {}
        for job, (code, values) in failures.items():
            series[f'apiserver_request_total{{job="{job}", code="200"}}'] = "0+100x10"
            series[f'apiserver_request_total{{job="{job}", code="{code}"}}'] = values
        self.assert_fires("KuorumRequestsFail", series, ["apiserver"], label="job")

    def test_a_lasting_problem_fires_once_with_the_severity_of_its_kind(self) -> None:
        series = {
            'kuorum_problems{instance="a", kind="dependency"}': "1x10",
            'kuorum_problems{instance="b", kind="dependency"}': "2x10",
            'kuorum_problems{instance="a", kind="store"}': "0x10",
            'kuorum_problems{instance="a", kind="limit"}': "0x9 1",
        }
        self.assert_fires("KuorumProblem", series, ["dependency"], label="kind")
        self.assert_fires("KuorumProblem", series, ["critical"], label="severity")
        self.assert_fires("KuorumProblem", {'kuorum_problems{kind="client"}': "1x10"}, ["warning"], label="severity")

    def assert_fires(self, alert: str, series: dict[str, str], expected: list[str], label: str = "instance") -> None:
        """After ten minutes of `series`, the alert fires once for each expected value of `label`, and for no other."""
        firing = {
            "expr": f'count by ({label}) (ALERTS{{alertname=~"{alert}", alertstate="firing"}})',
            "eval_time": "10m",
            "exp_samples": [{"labels": f'{{{label}="{value}"}}', "value": 1} for value in expected],
        }
        inputs = [{"series": name, "values": values} for name, values in series.items()]
        test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [firing]}

        path = self.dir / "rules-test.yaml"
        path.write_text(json.dumps({"rule_files": [str(OURS / "rules.yaml")], "tests": [test]}))
        run(TOOLS["promtool"], "test", "rules", path)

    def test_healthy_then_sick(self):
        cluster = self.cluster()
        self.scrape(cluster)

        def scraped_under_load():
            cluster.ok("POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"generateName": "a"}})
            cluster.kubectl("get", "configmaps,namespaces")
            return len(query("sum_over_time(up[1m]) >= 6")) == 5

        until("six scrapes of every server", scraped_under_load)
        panels = json.loads((OURS / "dashboard.json").read_text())["panels"]
        drawn = [target["expr"].replace("$__rate_interval", "1m").replace("$job", "apiserver") for panel in panels for target in panel["targets"]]
        self.assertEqual([expression for expression in SELECTED + drawn + OWN_SERIES if not query(expression)], [])
        until("every rule to evaluate", lambda: all(rule["health"] == "ok" for rule in rules()))
        # Other tests share the machine, and the servers rightly report a shortage of CPU as a problem.
        self.assertEqual(alerts() - {"KuorumProblem"}, set())

        run(KUORUM, "pki", "rotate", "--dir", cluster.dir / "pki", "--days=1")
        for name, ahead in [("KuorumCertificateExpiresSoon", 80000), ("KuorumCertificateExpiresNow", 86000)]:
            [rule] = [rule["query"] for rule in rules() if rule["name"] == name]
            later = rule.replace("time()", f"(time() + {ahead})")
            until("the alert's condition on every server, near the expiry", lambda: query(f"count(count by (instance) ({later})) == 5"))
            self.assertFalse(query(rule), "a new certificate for one day is not due")
        pki = cluster.dir / "pki"
        client = "curl", "-sk", "--cert", pki / "admin.crt", "--key", pki / "admin.key", f"https://127.0.0.1:{BALANCER + 1}/api"
        until("an alert for a client's certificate", lambda: run(*client) and "KuorumClientCertificateExpiresSoon" in alerts())
        self.assertNotIn("KuorumClientCertificateExpired", alerts())
        run(KUORUM, "pki", "rotate", "--dir", cluster.dir / "pki")
        until("the end of the alert's condition", lambda: not query(later))

        store, backup = cluster.dir / "pki/store", self.dir / "backup"
        process = self.start(KUORUM, "ctl", "backup", "run", backup, f"--endpoints=https://127.0.0.1:{BALANCER + 101}",
                             f"--cacert={store}/ca.crt", f"--cert={store}/backup.crt", f"--key={store}/backup.key")
        [behind] = [rule["query"] for rule in rules() if rule["name"] == "KuorumBackupBehind"]
        until("a current backup", lambda: query(behind.replace("> 60", "< 3")))
        process.kill()
        until("the alert's condition, with a lower threshold", lambda: query(behind.replace("> 60", "> 4")))

        followers = [int(series["metric"]["instance"].split(":")[1]) - BALANCER - 100 for series in query("etcd_server_is_leader == 0")]
        os.kill(cluster.pid(f"storage-{followers[0]}"), signal.SIGKILL)
        self.expect({"KuorumFollowerFails", "KuorumMemberDown"}, {"etcdMembersDown"})
        until("failed sends", lambda: query("rate(etcd_network_peer_sent_failures_total[1m]) > 0"))
        self.assertFalse({"KuorumFrontEndWithoutStore", "KuorumStoreDown"} & alerts())

        os.kill(cluster.pid(f"storage-{followers[1]}"), signal.SIGKILL)
        self.expect({"KuorumFrontEndWithoutStore", "KuorumStoreDown", "KuorumProblem"}, {"etcdNoLeader", "etcdInsufficientMembers"})
        failing = lambda: cluster.call("GET", "/api/v1/namespaces")[0] == 503
        until("errors", lambda: failing() and query('rate(apiserver_request_total{verb="LIST",code="503"}[1m]) > 0'))
        until("an alert for the errors", lambda: failing() and "KuorumRequestsFail" in alerts())
        self.expect(set(), {"KubeAPIErrorBudgetBurn"})

        for name in ["apiserver-1", "apiserver-2"]:
            os.kill(cluster.pid(name), signal.SIGKILL)
        self.expect({"KuorumFrontEndDown", "KuorumAPIDown"}, set())


if __name__ == "__main__":
    unittest.main()
