//! Mocks of everything that a front-end calls, behind relays that can fail, and the files that it follows.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::NAME_PREFIX;
use super::relay::{Address, Behavior, Callers, FaultyRelay};
use crate::kms::Kms;

/// The files that a front-end reads again while it runs.
const FOLLOWED: [&str; 5] = ["ca.crt", "proxy-ca.crt", "token", "authentication.json", "encryption.json"];

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Fault {
    /// Connections are closed at once, and files are missing.
    Refuse,
    /// Connections, reads of files and writes of the audit log make no progress.
    Hang,
    /// Each part of a message is delayed by half a second.
    Slow,
    /// The open connections are closed.
    Restart,
}

impl Fault {
    fn behavior(self) -> Behavior {
        match self {
            Fault::Refuse => Behavior::Refuse,
            Fault::Hang => Behavior::Hang,
            Fault::Slow => Behavior::Slow,
            Fault::Restart => Behavior::Restart,
        }
    }
}

pub struct Mocks {
    dir: TempDir,
    server: TestServer,
    /// Of the relay to `server`.
    host: String,
    port: u16,
    relays: [FaultyRelay; 2],
    /// The writer of the audit log waits for this lock.
    audit_lock: Option<File>,
    _kms: Kms,
    _runtime: Runtime,
}

impl Mocks {
    /// The relay listens on `host`, which is `localhost` or an IP address.
    pub fn start(host: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let runtime = Runtime::new()?;
        let socket = dir.path().join("plugin.sock");
        let kms = Kms::start(&socket)?;
        let server = runtime.block_on(TestServer::start_as(host, MockResponses::default()));

        let address = SocketAddr::new(host.replace("localhost", "127.0.0.1").parse()?, 0);
        let target = server.url.replace("https://localhost", "127.0.0.1").parse()?;
        let to_server = runtime.block_on(FaultyRelay::start(Address::Tcp(address), Address::Tcp(target)))?;
        let kms_address = Address::Unix(dir.path().join("kms.sock"));
        let to_kms = runtime.block_on(FaultyRelay::start(kms_address, Address::Unix(socket)))?;

        let port = to_server.port();
        set_responses(&server.responses, &format!("https://{host}:{port}"));
        Ok(Mocks {
            dir,
            server,
            host: host.to_owned(),
            port,
            relays: [to_server, to_kms],
            audit_lock: None,
            _kms: kms,
            _runtime: runtime,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, content: &impl ToString) -> Result<String> {
        fs::write(self.path(name), content.to_string())?;
        Ok(self.path(name).display().to_string())
    }

    fn kubeconfig(&self, name: &str) -> Result<String> {
        let cluster =
            json!({"server": format!("https://{}:{}/{name}", self.host, self.port), "certificate-authority": "ca.crt"});
        let config = json!({
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": {"tokenFile": self.write("token", &"secret")?}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}], "current-context": "c",
        });
        self.write(name, &config)
    }

    fn configuration(&self, name: &str, api_version: &str, kind: &str, mut content: Value) -> Result<String> {
        content["apiVersion"] = api_version.into();
        content["kind"] = kind.into();
        self.write(name, &content)
    }

    pub fn flags(&self) -> Result<Vec<String>> {
        const CONFIG: &str = "apiserver.config.k8s.io/v1";
        let ca = &self.server.ca_pem;
        let address = format!("{}:{}", self.host, self.port);
        self.write("ca.crt", ca)?;

        let issuer = json!({"url": format!("https://{address}"), "audiences": ["a"], "certificateAuthority": ca});
        let jwt = json!({"jwt": [{"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": ""}}}]});
        let endpoint = format!("unix://{}", self.path("kms.sock").display());
        let kms = json!({"kms": {"apiVersion": "v2", "name": "mock", "endpoint": endpoint}});
        let encrypted = json!({"resources": [{"resources": ["secrets"], "providers": [kms]}]});

        let rules = json!({"rules": [{"level": "Metadata", "resources": [{"resources": ["podtemplates"]}]}]});
        let tracing = json!({"endpoint": address, "samplingRatePerMillion": 1_000_000});
        let files = [
            (
                "authentication-config",
                self.configuration("authentication.json", CONFIG, "AuthenticationConfiguration", jwt)?,
            ),
            (
                "encryption-provider-config",
                self.configuration("encryption.json", CONFIG, "EncryptionConfiguration", encrypted)?,
            ),
            ("tracing-config-file", self.configuration("tracing.json", CONFIG, "TracingConfiguration", tracing)?),
            ("audit-policy-file", self.configuration("policy.json", "audit.k8s.io/v1", "Policy", rules)?),
            ("audit-log-path", self.write("audit.log", &"")?),
            ("audit-webhook-config-file", self.kubeconfig("audit")?),
            ("authentication-token-webhook-config-file", self.kubeconfig("authenticate")?),
            ("authorization-webhook-config-file", self.kubeconfig("authorize")?),
            ("requestheader-client-ca-file", self.write("proxy-ca.crt", ca)?),
        ];

        let others = "--authorization-mode=Webhook --authorization-webhook-version=v1 --authentication-token-webhook-version=v1 \
            --audit-webhook-mode=blocking --audit-webhook-initial-backoff=100ms --audit-log-maxsize=10 \
            --encryption-provider-config-automatic-reload --disable-admission-plugins=ServiceAccount \
            --kubelet-preferred-address-types=Hostname --requestheader-username-headers=X-Remote-User";
        let files = files.into_iter().map(|(flag, path)| format!("--{flag}={path}"));
        Ok(files.chain(others.split_whitespace().map(str::to_owned)).collect())
    }

    /// Returns the objects that name a dependency, with their collections.
    pub fn objects(&self) -> [(&'static str, Value); 5] {
        let host = &self.host;
        let port = self.port;
        let ca = STANDARD.encode(&self.server.ca_pem);
        let named = |name: &str, field: &str, value: Value| json!({"metadata": {"name": name}, field: value});
        let webhook = json!([{
            "name": "a.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"url": format!("https://{host}:{port}/admit"), "caBundle": ca},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["limitranges"]}],
        }]);

        let api = json!({
            "group": "example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "default", "name": "s", "port": port}, "insecureSkipTLSVerify": true,
        });

        let node = json!({
            "addresses": [{"type": "Hostname", "address": host}], "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        });

        let pod = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
        [
            ("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", named("a", "webhooks", webhook)),
            (
                "/api/v1/namespaces/default/services",
                named("s", "spec", json!({"type": "ExternalName", "externalName": host})),
            ),
            ("/apis/apiregistration.k8s.io/v1/apiservices", named("v1.example.com", "spec", api)),
            ("/api/v1/nodes", named("n", "status", node)),
            ("/api/v1/namespaces/default/pods", named("p", "spec", pod)),
        ]
    }

    pub fn key_fetches(&self) -> usize {
        self.server
            .responses
            .requests()
            .iter()
            .filter(|request| request.path == "/keys")
            .count()
    }

    pub fn fail(&mut self, fault: Fault) -> Result<()> {
        for relay in &self.relays {
            relay.set(fault.behavior(), Callers::All);
        }
        if fault == Fault::Hang {
            self.audit_lock.insert(File::open(self.path("audit.log"))?).lock()?;
        }
        Ok(())
    }

    /// Removes the followed files, or replaces them with pipes, whose readers wait.
    pub fn block_files(&self, fault: Fault) -> Result<()> {
        if !matches!(fault, Fault::Refuse | Fault::Hang) {
            return Ok(());
        }

        for path in FOLLOWED.iter().map(|name| self.path(name)) {
            fs::rename(&path, path.with_extension("saved"))?;
            if fault == Fault::Hang {
                nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU)?;
            }
        }
        Ok(())
    }

    pub fn repair(&mut self) -> Result<()> {
        for path in FOLLOWED.map(|name| self.path(name)) {
            let Ok(content) = fs::read(path.with_extension("saved")) else {
                continue;
            };
            let pipe = OpenOptions::new().read(true).write(true).open(&path);
            fs::rename(path.with_extension("saved"), &path)?;
            pipe.map_or(Ok(()), |mut pipe| pipe.write_all(&content))?;
        }

        self.audit_lock = None;
        self.relays.iter().for_each(FaultyRelay::repair);
        Ok(())
    }
}

fn set_responses(responses: &MockResponses, url: &str) {
    let review = |path, field: &'static str, result: fn(&Value) -> Value| {
        responses.set_handler(path, move |review| {
            let review: Value = serde_json::to_value(review).unwrap_or_default();
            (
                200,
                json!({"apiVersion": review["apiVersion"], "kind": review["kind"], field: result(&review)}).to_string(),
            )
        });
    };

    review("/authenticate", "status", |review| {
        let is_valid = review["spec"]["token"]
            .as_str()
            .is_some_and(|token| token.starts_with(NAME_PREFIX));
        json!({"authenticated": is_valid, "user": {"username": "u"}})
    });
    review("/authorize", "status", |_| json!({"allowed": true}));
    review("/admit", "response", |review| json!({"uid": review["request"]["uid"], "allowed": true}));

    for (path, body) in [
        ("/audit", json!({})),
        ("/.well-known/openid-configuration", json!({"issuer": url, "jwks_uri": format!("{url}/keys")})),
        ("/keys", json!({"keys": []})),
        ("/apis/example.com/v1", json!({"kind": "APIResourceList", "groupVersion": "example.com/v1", "resources": []})),
        ("/apis/example.com/v1/things", json!({"kind": "ThingList"})),
        ("/containerLogs/default/p/c", json!("a line")),
    ] {
        responses.set_text(path, 200, body.to_string());
    }
}
