//! IPv6-only and dual-stack clusters, with the command lines and certificates of kubeadm, in a network namespace.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::process::Process;
use kuorum_tests::{isolated, paths, wait};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};

const NODES: [&str; 3] = ["fd00::5", "fd00::6", "fd00::7"];
const IPV4_RANGE: &str = "10.96.0.0/12";
const IPV6_RANGE: &str = "fd00:1::/112";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

/// A directory with a CA, `node.crt` for every server and `admin.crt` for every client.
struct Site(tempfile::TempDir);

impl Site {
    /// `network` is a shell command that prepares the namespace.
    fn new(network: &str) -> Result<Self> {
        let script = format!("set -e; PATH=$PATH:/usr/sbin:/sbin; {network}");
        ensure!(Command::new("sh").args(["-c", &script]).status()?.success(), "{network}");
        let site = Self(tempfile::tempdir()?);
        let ca_key = KeyPair::generate()?;
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        fs::write(site.path().join("ca.crt"), ca.self_signed(&ca_key)?.pem())?;

        let issuer = Issuer::new(ca, ca_key);
        let hosts = NODES
            .into_iter()
            .chain(["::1", "127.0.0.1", isolated::ADDRESS])
            .map(str::to_owned)
            .collect();

        for (name, group, hosts) in [("node", "nodes", hosts), ("admin", "system:masters", Vec::new())] {
            let mut params = CertificateParams::new(hosts)?;
            let key = KeyPair::generate()?;
            params.distinguished_name.push(DnType::CommonName, name);
            params.distinguished_name.push(DnType::OrganizationName, group);
            fs::write(site.path().join(format!("{name}.key")), key.serialize_pem())?;
            fs::write(site.path().join(format!("{name}.crt")), params.signed_by(&key, &issuer)?.pem())?;
        }

        let policy =
            "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, nonResourceURLs: [/version]}]}";
        fs::write(site.path().join("audit.yaml"), policy)?;
        for program in ["etcd", "kube-apiserver"] {
            std::os::unix::fs::symlink(paths::kuorum(), site.path().join(program))?;
        }
        Ok(site)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn start(&self, program: &str, name: &str, flags: &str) -> Result<Process> {
        let mut command = Command::new(self.path().join(program));
        command.current_dir(self.path()).args(flags.split_whitespace());
        Process::start(program, command, &self.path().join(format!("{name}.log")))
    }

    fn etcd(&self, name: &str, flags: &str) -> Result<Process> {
        let line = format!(
            "--name={name} --data-dir={name} --unsafe-no-fsync --cert-file=node.crt --key-file=node.key
             --trusted-ca-file=ca.crt --client-cert-auth=true --peer-cert-file=node.crt --peer-key-file=node.key
             --peer-trusted-ca-file=ca.crt --peer-client-cert-auth=true --snapshot-count=10000
             --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s {flags}"
        );
        self.start("etcd", name, &line)
    }

    /// Starts a lone member that listens on all interfaces.
    fn etcd_on(&self, all: &str) -> Result<Process> {
        let flags = format!(
            "--listen-client-urls=https://{all}:2379 --advertise-client-urls=https://127.0.0.1:2379
             --listen-peer-urls=https://{all}:2380 --initial-advertise-peer-urls=https://127.0.0.1:2380
             --initial-cluster=m=https://127.0.0.1:2380 --listen-metrics-urls=http://{all}:2381,https://{all}:2382"
        );
        self.etcd("m", &flags)
    }

    /// Starts a front-end, and waits until it is ready.
    fn kube_apiserver(&self, flags: &str) -> Result<Process> {
        let line = format!(
            "--allow-privileged=true --authorization-mode=Node,RBAC --client-ca-file=ca.crt
             --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true --etcd-cafile=ca.crt
             --etcd-certfile=admin.crt --etcd-keyfile=admin.key --kubelet-client-certificate=admin.crt
             --kubelet-client-key=admin.key --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
             --secure-port=6443 --service-account-issuer=https://kubernetes.default.svc.cluster.local
             --service-account-key-file=node.key --service-account-signing-key-file=node.key
             --tls-cert-file=node.crt --tls-private-key-file=node.key
             --audit-policy-file=audit.yaml --audit-log-path=audit.log {flags}"
        );

        let mut process = self.start("kube-apiserver", "kube-apiserver", &line)?;
        wait::until("the front-end", || {
            process.check_alive()?;
            Ok(self.curl(&url("127.0.0.1", 6443, "/readyz"), &["--fail"]).ok())
        })?;
        Ok(process)
    }

    fn curl(&self, url: &str, flags: &[&str]) -> Result<String> {
        let line = "-sS -g -m 60 --noproxy * --cacert ca.crt --cert admin.crt --key admin.key";
        let output = Command::new("curl")
            .current_dir(self.path())
            .args(line.split(' '))
            .args(flags)
            .arg(url)
            .output()?;
        ensure!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn get(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.curl(&url("127.0.0.1", 6443, path), &[])?)?)
    }

    fn post(&self, path: &str, object: &Value) -> Result<Value> {
        let flags = ["--fail", "-H", "content-type: application/json", "-d", &object.to_string()];
        Ok(serde_json::from_str(&self.curl(&url("127.0.0.1", 6443, path), &flags)?)?)
    }

    /// Checks that the front-end responds at each of `hosts`, and that it audits the client under that address.
    fn check_front_end_at(&self, hosts: &[&str]) -> Result<()> {
        for host in hosts {
            self.curl(&url(host, 6443, "/version"), &["--fail"])?;
            // A request's last event is written after its response, so it may follow those of the next request.
            let log = fs::read_to_string(self.path().join("audit.log"))?;
            let received = log.lines().rfind(|line| line.contains(r#""stage":"RequestReceived""#));
            let event: Value = serde_json::from_str(received.unwrap_or_default())?;
            ensure!(event["sourceIPs"] == json!([host]), "{event}");
        }
        Ok(())
    }

    fn check_endpoint(&self, family: &str, address: &str) -> Result<()> {
        let slice = self.get(SLICE)?;
        ensure!(slice["addressType"] == family && slice["endpoints"][0]["addresses"] == json!([address]), "{slice}");
        let api = self.get("/api")?;
        let advertised = api["serverAddressByClientCIDRs"][0]["serverAddress"]
            .as_str()
            .unwrap_or_default();
        ensure!(format!("https://{advertised}") == url(address, 6443, ""), "{api}");
        Ok(())
    }
}

fn url(host: &str, port: u16, path: &str) -> String {
    let host: IpAddr = host.parse().expect("the tests name hosts by address");
    format!("https://{}{path}", SocketAddr::new(host, port))
}

/// Returns the commands that give the namespace these IPv6 addresses and a default route.
fn ipv6_network(addresses: &[&str]) -> String {
    let addresses = addresses
        .iter()
        .map(|address| format!("ip -6 addr add {address}/128 dev lo nodad; "));
    addresses.chain(["ip -6 route add default dev lo".to_owned()]).collect()
}

#[test]
fn an_ipv6_only_cluster_runs_with_kubeadms_command_lines() -> Result<()> {
    isolated::run(|| {
        let site = Site::new(&format!("ip addr del {}/24 dev lo; {}", isolated::ADDRESS, ipv6_network(&NODES)))?;
        let peers: Vec<_> = NODES
            .iter()
            .enumerate()
            .map(|(at, node)| format!("m{at}={}", url(node, 2380, "")))
            .collect();

        let mut members = Vec::new();
        for (at, node) in NODES.into_iter().enumerate() {
            let client = url(node, 2379, "");
            let peer = url(node, 2380, "");

            // The nodes share one loopback interface, which the first one gets.
            let local = if at == 0 { "--listen-metrics-urls=http://[::1]:2381" } else { "" };
            let local_client = if at == 0 { "https://[::1]:2379," } else { "" };
            let flags = format!(
                "--listen-client-urls={local_client}{client} --advertise-client-urls={client} --listen-peer-urls={peer}
                 --initial-advertise-peer-urls={peer} --initial-cluster={} {local}",
                peers.join(",")
            );
            members.push(site.etcd(&format!("m{at}"), &flags)?);
        }

        let flags = format!(
            "--advertise-address=fd00::5 --etcd-servers=https://[::1]:2379 --service-cluster-ip-range={IPV6_RANGE}"
        );
        let _front_end = site.kube_apiserver(&flags)?;
        site.curl("http://[::1]:2381/livez", &["--fail"])?;
        site.check_front_end_at(&["fd00::5", "::1", "127.0.0.1"])?;
        site.check_endpoint("IPv6", "fd00::5")?;
        ensure!(site.get(&format!("{SERVICES}/kubernetes"))?["spec"]["clusterIP"] == "fd00:1::1");

        // A member's client port stands in for a kubelet.
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": "fd00::6"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 2379}},
        });
        site.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": status}))?;
        let version = site.get("/api/v1/nodes/n/proxy/version")?;
        ensure!(version["etcdserver"].is_string(), "{version}");

        let line =
            "ctl --cacert ca.crt --cert admin.crt --key admin.key --endpoints https://[fd00::7]:2379 member list";
        let listed = Command::new(paths::kuorum())
            .current_dir(site.path())
            .args(line.split(' '))
            .output()?;
        ensure!(String::from_utf8_lossy(&listed.stdout).contains("https://[fd00::6]:2380"), "{listed:?}");
        Ok(())
    })
}

#[test]
fn a_dual_stack_cluster_advertises_the_family_of_its_first_range() -> Result<()> {
    isolated::run(|| {
        // With this setting, a socket on `::` accepts IPv4 only if its program asks for that.
        let ipv6_only = "echo 1 > /proc/sys/net/ipv6/bindv6only";
        let ipv4_route = format!("ip route add default dev lo src {}", isolated::ADDRESS);
        let mut network = format!("{}; {ipv4_route}; {ipv6_only}", ipv6_network(&NODES[..1]));

        for (all, ranges, family, address) in [
            ("0.0.0.0", [IPV6_RANGE, IPV4_RANGE], "IPv6", "fd00::5"),
            ("[::]", [IPV4_RANGE, IPV6_RANGE], "IPv4", isolated::ADDRESS),
        ] {
            let site = Site::new(&std::mem::take(&mut network))?;
            let mut member = site.etcd_on(all)?;
            let bound = all.trim_matches(['[', ']']);
            let ranges = ranges.join(",");
            let flags = format!(
                "--bind-address={bound} --etcd-servers=https://[fd00::5]:2379 --service-cluster-ip-range={ranges}"
            );
            let mut front_end = site.kube_apiserver(&flags)?;
            let hosts = [isolated::ADDRESS, "fd00::5", "127.0.0.1", "::1"];
            site.check_front_end_at(&hosts)?;
            site.check_endpoint(family, address)?;

            for (host, port) in hosts.into_iter().flat_map(|host| [2379, 2380, 2382].map(|port| (host, port))) {
                site.curl(&url(host, port, "/version"), &["--http2"])?;
            }

            for (host, is_served) in [("127.0.0.1", true), ("[::1]", true), ("10.99.0.1", false), ("[fd00::5]", false)]
            {
                let plaintext = site.curl(&format!("http://{host}:2381/livez"), &["--fail"]);
                ensure!(plaintext.is_ok() == is_served, "{host}: {plaintext:?}");
            }

            let spec = json!({"ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]});
            let service = site.post(SERVICES, &json!({"metadata": {"name": "both"}, "spec": spec}))?;
            ensure!(service["spec"]["ipFamilies"][0] == family && service["spec"]["clusterIPs"][1].is_string());
            front_end.terminate()?;
            member.terminate()?;
        }
        Ok(())
    })
}

#[test]
fn a_host_without_ipv6_serves_ipv4_and_reports_the_missing_route() -> Result<()> {
    isolated::run(|| {
        let site = Site::new("echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")?;
        let _member = site.etcd_on("[::]")?;
        let front_end = site.kube_apiserver("--bind-address=:: --etcd-servers=https://127.0.0.1:2379")?;
        site.check_front_end_at(&[isolated::ADDRESS, "127.0.0.1"])?;
        ensure!(front_end.output().contains("set --advertise-address to an IPv4 address"), "{}", front_end.output());
        Ok(())
    })
}

#[test]
fn an_ipv6_url_can_share_its_port_with_the_unspecified_ipv4_address() -> Result<()> {
    isolated::run(|| {
        let site = Site::new(&ipv6_network(&NODES[..1]))?;
        let flags = "--listen-peer-urls=https://[fd00::5]:2380 --advertise-client-urls=https://[fd00::5]:2379
                     --listen-client-urls=https://0.0.0.0:2379,https://[fd00::5]:2379";
        let mut member = site.etcd("m", flags)?;
        for host in ["fd00::5", isolated::ADDRESS] {
            wait::until(host, || member.check_alive().map(|()| site.curl(&url(host, 2379, "/version"), &[]).ok()))?;
        }

        let mut second = site.etcd("second", flags)?;
        ensure!(!second.wait()?.success());
        let output = second.output();
        ensure!(
            output.contains("cannot listen on [fd00::5]:2380") && output.contains("--listen-peer-urls"),
            "{output}"
        );
        Ok(())
    })
}
