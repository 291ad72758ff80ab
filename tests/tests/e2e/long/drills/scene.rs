//! A cluster with two front-ends, and a workload that may edit the namespace `shop`.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::hung_disk::HungDisks;
use kuorum_tests::wait;
use serde_json::{Value, json};

pub const USER: &str = "system:serviceaccount:shop:operator";
const AGENT: &str = "shop-operator/v1.2";
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/shop/configmaps";

pub struct Scene {
    pub cluster: Cluster,
    pub disks: HungDisks,
    pub token: String,
    /// Problems that contain one of these do not fail a drill.
    pub tolerated: &'static [&'static str],
}

impl Scene {
    pub fn start(env: &[(&str, &str)], tolerated: &'static [&'static str]) -> Result<Self> {
        let disks = HungDisks::build()?;
        let preload = disks.env();
        let preload = preload.iter().map(|(name, value)| (*name, value.as_str()));
        let env: Vec<_> = env.iter().copied().chain(preload).collect();
        let mut scene = Scene {
            cluster: Cluster::start_with_env(3, 2, &env)?,
            disks,
            token: String::new(),
            tolerated,
        };

        let named = |name: &str| json!({"metadata": {"name": name}});
        scene.create("/api/v1/namespaces", &named("shop"))?;
        scene.create("/api/v1/namespaces/shop/serviceaccounts", &named("operator"))?;
        scene.create(CONFIG_MAPS, &named("state"))?;
        let binding = json!({
            "metadata": {"name": "operator"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "shop", "name": "operator"}],
        });
        scene.create("/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings", &binding)?;

        let issued = scene.create("/api/v1/namespaces/shop/serviceaccounts/operator/token", &json!({"spec": {}}))?;
        scene.token = issued["status"]["token"].as_str().context("a token")?.to_owned();
        wait::until("the front-ends' first reports", || {
            let top = scene.cluster.ctl(&["top"])?;
            Ok(top["frontEnds"].get(1).map(drop))
        })?;
        Ok(scene)
    }

    /// Creates an object as the administrator.
    pub fn create(&self, path: &str, object: &Value) -> Result<Value> {
        self.cluster.admin(2).create(path, object)
    }

    /// Returns a curl that requests `path` as the workload. It repeats the request for a range such as `[1-100]`.
    pub fn client(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--noproxy",
            "*",
            "--max-time",
            "120",
            "--user-agent",
            AGENT,
            "--oauth2-bearer",
            &self.token,
        ]);
        curl.arg("--cacert").arg(self.cluster.dir().join("pki/ca.crt"));
        curl.arg(format!("{}{path}", self.cluster.admin(2).url));
        curl.stdout(Stdio::null()).stderr(Stdio::null());
        curl
    }

    /// Creates ConfigMaps as the workload, whether that succeeds or not.
    pub fn create_config_maps(&self, count: usize, bytes: usize) -> Result<()> {
        let data = crate::long::resource_limits::random_text(bytes);
        let file = self.cluster.dir().join("body.json");
        std::fs::write(&file, json!({"metadata": {"generateName": "order-"}, "data": {"a": data}}).to_string())?;

        let mut curl = self.client(&format!("{CONFIG_MAPS}?n=[1-{count}]"));
        curl.args(["--header", "Content-Type: application/json", "--data-binary", &format!("@{}", file.display())]);
        finish(&mut curl)
    }
}

pub fn finish(curl: &mut Command) -> Result<()> {
    let status = curl.status().context("start curl")?;
    ensure!(status.success(), "curl: {status}");
    Ok(())
}
