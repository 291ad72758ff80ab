//! A front-end whose dependencies all fail at once, while it runs and while it starts. Other requests, probes and its
//! shutdown go on, and it recovers by itself.

mod outside;

use anyhow::{Context, Result, ensure};
use kuorum_tests::admin::Admin;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::wait;
use serde_json::{Value, json};

use outside::{Fault, Outside};

const CORE: &str = "/api/v1/namespaces/default";
const FRONT_END: &str = "apiserver-1";

/// A request that needs a dependency.
struct Dependent {
    dependency: &'static str,
    path: &'static str,
    /// Gets a name that no cache knows. Without a body, the request is a GET.
    body: Option<fn(&str) -> Value>,
    /// A part of the response when the dependency works.
    expected: &'static str,
}

/// Traces are exported for all requests, and the OIDC issuer is called without any.
const DEPENDENTS: [Dependent; 7] = [
    Dependent {
        dependency: "token webhook",
        path: "/apis/authentication.k8s.io/v1/tokenreviews",
        body: Some(|name| json!({"spec": {"token": name}})),
        expected: r#""authenticated":true"#,
    },
    Dependent {
        dependency: "authorization webhook",
        path: "/apis/authorization.k8s.io/v1/subjectaccessreviews",
        body: Some(|name| json!({"spec": {"user": name, "nonResourceAttributes": {"verb": "get", "path": "/a"}}})),
        expected: r#""allowed":true"#,
    },
    Dependent {
        dependency: "admission webhook",
        path: "/api/v1/namespaces/default/limitranges",
        body: Some(|name| json!({"metadata": {"name": name}})),
        expected: r#""kind":"LimitRange""#,
    },
    Dependent {
        dependency: "KMS plugin",
        path: "/api/v1/namespaces/default/secrets",
        body: Some(|name| json!({"metadata": {"name": name}})),
        expected: r#""kind":"Secret""#,
    },
    Dependent {
        dependency: "audit log and webhook",
        path: "/api/v1/namespaces/default/podtemplates",
        body: None,
        expected: "PodTemplateList",
    },
    Dependent {
        dependency: "extension API server",
        path: "/apis/example.com/v1/things",
        body: None,
        expected: "ThingList",
    },
    Dependent { dependency: "kubelet", path: "/api/v1/namespaces/default/pods/p/log", body: None, expected: "a line" },
];

impl Dependent {
    fn succeeds(&self, admin: &Admin) -> Result<bool> {
        let path = format!("{}?pretty=false", self.path);
        let response = match self.body {
            Some(body) => admin.send("POST", &path, &body(&unique_name()))?,
            None => admin.get(&path)?,
        };
        Ok(response.body.contains(self.expected))
    }
}

fn unique_name() -> String {
    format!("n{}", rand::random::<u64>())
}

fn check_other_requests(admin: &Admin) -> Result<()> {
    let object = json!({"metadata": {"name": unique_name()}});
    let responses = [
        admin.get("/livez")?,
        admin.get("/metrics")?,
        admin.get(&format!("{CORE}/pods"))?,
        admin.send("POST", &format!("{CORE}/configmaps"), &object)?,
        admin.send("POST", "/apis/coordination.k8s.io/v1/namespaces/default/leases", &object)?,
    ];
    let failed = responses.iter().find(|response| !matches!(response.code, 200 | 201));
    ensure!(failed.is_none(), "{failed:?}");
    Ok(())
}

fn wait_for_recovery(admin: &Admin) -> Result<()> {
    for dependent in &DEPENDENTS {
        wait::until(dependent.dependency, || Ok(dependent.succeeds(admin)?.then_some(())))?;
    }
    wait::until("readiness", || Ok((admin.get("/readyz")?.code == 200).then_some(())))
}

/// Runs `meanwhile` with two of each dependent request in progress. They may succeed or fail.
fn with_dependent_requests<T>(admin: &Admin, meanwhile: impl FnOnce() -> Result<T>) -> Result<T> {
    std::thread::scope(|scope| {
        for dependent in DEPENDENTS.iter().chain(&DEPENDENTS) {
            scope.spawn(|| dependent.succeeds(admin));
        }
        meanwhile()
    })
}

fn survives(fault: Fault) -> Result<()> {
    let mut outside = Outside::start()?;
    let cluster = Cluster::start_with(1, 1, &outside.flags()?)?;
    let admin = &cluster.admin(1);
    for (path, object) in outside.objects() {
        let response = admin.send("POST", path, &object)?;
        ensure!(response.code == 201, "{response:?}");
    }
    wait_for_recovery(admin)?;

    outside.fail(fault)?;
    outside.block_files(fault)?;
    with_dependent_requests(admin, || {
        (0..5).try_for_each(|_| check_other_requests(admin)).context("while it runs")?;
        outside.repair()
    })?;
    wait_for_recovery(admin).context("while it runs")?;

    outside.fail(fault)?;
    outside.block_files(fault)?;
    let stopped = with_dependent_requests(admin, || {
        check_other_requests(admin)?;
        cluster.terminate(FRONT_END, || Ok(()))
    })?;

    // No front-end can start without its configuration.
    outside.repair()?;
    outside.fail(fault)?;
    let key_fetches = outside.key_fetches();
    stopped.spawn()?;
    wait::until("other requests after the start", || Ok(check_other_requests(admin).ok()))?;
    outside.repair()?;
    wait_for_recovery(admin).context("after its start")?;
    wait::until("the OIDC issuer's keys", || Ok((outside.key_fetches() > key_fetches).then_some(())))
}

#[test]
fn a_front_end_survives_dependencies_that_refuse() -> Result<()> {
    survives(Fault::Refuse)
}

#[test]
fn a_front_end_survives_dependencies_that_hang() -> Result<()> {
    survives(Fault::Hang)
}

#[test]
fn a_front_end_survives_dependencies_that_are_slow() -> Result<()> {
    survives(Fault::Slow)
}

#[test]
fn a_front_end_survives_dependencies_that_restart() -> Result<()> {
    survives(Fault::Restart)
}
