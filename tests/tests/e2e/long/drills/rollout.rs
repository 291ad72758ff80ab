//! A large rollout and a namespace's deletion under the real controllers, neither of which is a problem.

use std::process::Command;

use anyhow::Result;
use futures_util::TryStreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::Process;
use kuorum_tests::{load, paths, script};
use serde_json::json;
use tokio::runtime::Runtime;

use super::quiet::Observer;
use super::scene::Scene;

const REPLICAS: usize = 500;

/// kube-controller-manager starts a large Deployment behind a Service, replaces its pods, and deletes its namespace.
pub fn run(scene: &Scene) -> Result<()> {
    let cluster = &scene.cluster;
    let Some(_controllers) = start_controller_manager(cluster)? else {
        println!("SKIPPED: no kube-controller-manager; `deploy/scripts/setup test` installs it with micromamba");
        return Ok(());
    };
    scene.create("/api/v1/nodes", &json!({"metadata": {"name": "node-1"}}))?;
    let runtime = Runtime::new()?;
    runtime.spawn(run_kubelet(runtime.block_on(load::client(&cluster.kubeconfig_of(2)))?));

    let labels = json!({"app": "web"});
    let pod = json!({"nodeName": "node-1", "serviceAccountName": "operator", "containers": [{"name": "web", "image": "web:1"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let deployment = json!({
        "metadata": {"name": "web"},
        "spec": {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template},
    });

    let kubectl = Kubectl::newest(&cluster.kubeconfig())?;
    let run = |command: &str| kubectl.run(&Vec::from_iter(command.split(' ').chain(["--namespace=shop"])));
    Observer::observe(cluster, |_| {
        scene.create("/apis/apps/v1/namespaces/shop/deployments", &deployment)?;
        run("expose deployment web --port=80")?;
        run("rollout status deployment/web --timeout=5m")?;
        run("set image deployment/web web=web:2")?;
        run("rollout status deployment/web --timeout=5m")?;
        run("delete namespace shop --timeout=5m").map(drop)
    })
}

fn start_controller_manager(cluster: &Cluster) -> Result<Option<Process>> {
    let program = paths::tools().join("kubernetes/bin/kube-controller-manager");
    if !program.exists() {
        return Ok(None);
    }

    let mut issue = Command::new(paths::kuorum());
    issue.current_dir(cluster.dir());
    issue.args(["kubeconfig", "--pki-dir=pki", "--user=system:kube-controller-manager", "--output=controllers.conf"]);
    script::run("kuorum kubeconfig", issue.args(["--server", &cluster.admin(2).url]))?;

    let mut command = Command::new(program);
    command.current_dir(cluster.dir()).args([
        "--kubeconfig=controllers.conf",
        "--secure-port=0",
        "--leader-elect=false",
        "--use-service-account-credentials",
        "--root-ca-file=pki/ca.crt",
        // The simulated node sends no heartbeats, and attaches no disks.
        "--controllers=*,-nodelifecycle,-attachdetach,-persistentvolume-binder,-persistentvolume-expander",
    ]);
    Process::start("kube-controller-manager", command, &cluster.dir().join("controllers.txt")).map(Some)
}

/// Reports each new pod as ready, and removes each one that is being deleted.
async fn run_kubelet(client: Client) -> Result<()> {
    let api = Api::<Pod>::namespaced(client, "shop");
    let mut pods = Box::pin(watcher(api.clone(), watcher::Config::default()).applied_objects());
    let mut started = 0;
    while let Some(pod) = pods.try_next().await? {
        let name = pod.name_any();
        let has_address = pod.status.is_some_and(|status| status.pod_ip.is_some());
        let result = if pod.metadata.deletion_timestamp.is_some() {
            api.delete(&name, &DeleteParams::default().grace_period(0)).await.map(drop)
        } else if has_address {
            Ok(())
        } else {
            started += 1;
            let address = format!("10.244.{}.{}", started / 250, started % 250 + 1);
            let conditions = json!([{"type": "Ready", "status": "True"}]);
            let status =
                json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": conditions});
            let patch = Patch::Merge(json!({"status": status}));
            api.patch_status(&name, &PatchParams::default(), &patch).await.map(drop)
        };

        // The pod may be gone already. After any other error, the rollout times out.
        if let Err(error) = result
            && !matches!(&error, kube::Error::Api(status) if status.code == 404)
        {
            println!("the simulated kubelet: {error}");
        }
    }
    Ok(())
}
