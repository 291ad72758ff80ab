//! Shows and recovers what the API served, however it was stored: beside versions under a retired key, with unusual
//! names, nesting and sizes, and in versions that the API does not serve.

use std::fs;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::lock_machine;
use kuorum_tests::runbook::Operator;
use serde_json::{Value, json};

use crate::encryption::{KEY_1, KEY_2, write_encryption_config};

const CRD: &str = "widgets.example.com";

struct Session<'a> {
    cluster: &'a Cluster,
    operator: Operator<'a>,
}

fn with_session(flags: &[String], test: impl FnOnce(&Session) -> Result<()>) -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, flags)?;
    test(&Session { cluster: &cluster, operator: Operator::new(&cluster)? })?;
    cluster.check_logs()
}

impl Session<'_> {
    fn shell(&self, command: &str) -> Result<String> {
        self.operator.shell(command, "")
    }

    /// Returns the command and its output, if it fails.
    fn failure(&self, command: &str) -> Result<String> {
        Ok(self
            .shell(command)
            .err()
            .with_context(|| format!("{command} succeeded"))?
            .to_string())
    }

    /// Runs a command with `object` as its input.
    fn send(&self, command: &str, object: &Value) -> Result<String> {
        fs::write(self.cluster.dir().join("input.json"), object.to_string())?;
        self.shell(&format!("{command} <input.json"))
    }

    /// Defines widgets, and waits until each served version is.
    fn define(&self, versions: &[Value], conversion: Value) -> Result<()> {
        let names = json!({"plural": "widgets", "kind": "Widget"});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions, "conversion": conversion});
        let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": CRD}, "spec": spec});
        let file = self.cluster.dir().join("crd.json");
        fs::write(&file, crd.to_string())?;
        self.cluster.apply_crds(&["--server-side", "-f", &file.to_string_lossy()])
    }

    fn create_widget(&self, version: &str, name: &str, spec: Value) -> Result<()> {
        let widget = json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": {"name": name}, "spec": spec});
        self.send(&format!("kubectl create --raw {} -f - >/dev/null", widgets(version)), &widget)
            .map(drop)
    }
}

fn widgets(version: &str) -> String {
    format!("/apis/example.com/{version}/namespaces/default/widgets")
}

fn version(name: &str, served: bool, storage: bool, spec: Value) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({"name": name, "served": served, "storage": storage, "schema": schema})
}

fn any_object() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

#[test]
fn retired_key_is_not_needed_for_the_last_version() -> Result<()> {
    let keys = tempfile::tempdir()?;
    let configure = |list: &str| write_encryption_config(keys.path(), &format!("[{{aesgcm: {{keys: [{list}]}}}}]"));
    let flag = format!("--encryption-provider-config={}", configure(KEY_1)?.display());
    with_session(std::slice::from_ref(&flag), |session| {
        session.shell("kubectl create secret generic db --from-literal=password=tea")?;
        configure(&format!("{KEY_2}, {KEY_1}"))?;
        session.cluster.crash("apiserver-1")?.start()?;
        session.shell("kubectl label secret db rotated=yes; kubectl delete secret db")?;
        configure(KEY_2)?;

        let table = session.shell(&format!("kuorum ctl history secret/db {flag}"))?;
        ensure!(
            ["(unreadable)", "kubectl-label", "delete", "aesgcm"]
                .iter()
                .all(|text| table.contains(text))
        );
        let diffs = session.shell(&format!("kuorum ctl history secret/db --diff {flag}"))?;
        ensure!(diffs.contains("This version is unreadable") && diffs.contains("+    rotated:"));

        let entries: Value =
            serde_json::from_str(&session.shell(&format!("kuorum ctl -w json history secret/db {flag}"))?)?;
        ensure!(entries[0]["unreadable"].is_string() && entries[1].get("unreadable").is_none());
        ensure!(
            session
                .failure("kuorum ctl history secret/db")?
                .contains("--encryption-provider-config")
        );

        session.shell(&format!("kuorum ctl recover secret/db --yes {flag}"))?;
        ensure!(session.shell("kubectl get secret db -o jsonpath={.data.password}")? == "dGVh");
        Ok(())
    })
}

#[test]
fn unusual_names_nesting_and_sizes_are_shown_and_recovered() -> Result<()> {
    with_session(&[], |session| {
        for name in ["system:a.b", "a b?c#d&e=f+g", "ü\"\\..", "-"] {
            let role =
                json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": name}});
            session.send("kubectl create -f -", &role)?;
            session.shell(&format!("kubectl delete 'role/{name}'; kuorum ctl recover 'role/{name}' --yes"))?;
            ensure!(session.shell(&format!("kubectl get 'role/{name}' -o jsonpath={{.metadata.name}}"))? == name);
            ensure!(
                session
                    .shell(&format!("kuorum ctl history 'role/{name}'"))?
                    .matches("create")
                    .count()
                    == 2
            );
        }

        session.define(&[version("v1", true, true, any_object())], json!({"strategy": "None"}))?;
        session.create_widget("v1", "deep", (0..250).fold(json!("leaf"), |inner, _| json!({"a": inner})))?;
        let deep = format!("{}/deep", widgets("v1"));
        session.shell(&format!("kubectl delete --raw {deep}; kuorum ctl recover widget/deep --yes"))?;
        session.shell(&format!("kubectl get --raw {deep} | grep -c leaf"))?;
        session.shell("kuorum ctl history widget/deep --diff | grep -c 'a: leaf'")?;

        // Each of these characters takes six bytes in JSON, so the object exceeds the limit of a request in that
        // format.
        let large = json!({"data": {"a": "\u{1}".repeat(400_000)}});
        session.shell("kubectl create configmap large")?;
        for patch in [large.clone(), json!({"data": {"b": large["data"]["a"]}})] {
            session.send("kubectl patch configmap large --type=merge --patch-file=/dev/stdin", &patch)?;
        }

        session.shell("kubectl delete configmap large; kuorum ctl recover configmap/large --yes")?;
        ensure!(
            session
                .shell("kubectl get configmap large -o jsonpath={.data.a}{.data.b} | wc -c")?
                .trim()
                == "800000"
        );
        Ok(())
    })
}

/// Returns the plan's line for the widget `name`.
fn planned(session: &Session, name: &str) -> Result<Value> {
    let plan = session.shell(&format!("kuorum ctl -w json recover widget/{name} --dry-run"))?;
    let plan: Value = serde_json::from_str(&plan)?;
    plan["objects"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|step| step["name"] == name)
        .cloned()
        .context("no line")
}

fn spec_of(session: &Session, name: &str) -> Result<Value> {
    let widget: Value = serde_json::from_str(&session.shell(&format!("kubectl get --raw {}/{name}", widgets("v1")))?)?;
    Ok(widget["spec"].clone())
}

#[test]
fn object_returns_in_a_version_that_is_served_and_the_plan_says_what_it_loses() -> Result<()> {
    with_session(&["--runtime-config=autoscaling/v2=false".to_owned()], |session| {
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
        let spec = json!({"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 70});
        let scaler = json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": spec});

        // kubectl may have cached the versions of an earlier cluster on this port.
        let scalers = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
        session.send(&format!("kubectl create --raw {scalers} -f -"), &scaler)?;
        session.shell(&format!("kubectl delete --raw {scalers}/web; kuorum ctl recover hpa/web --yes"))?;
        ensure!(
            session
                .shell(&format!("kubectl get --raw {scalers}/web"))?
                .contains(r#"Percentage":70"#)
        );

        let none = || json!({"strategy": "None"});
        session.define(&[version("v1alpha1", true, true, any_object())], none())?;
        session.create_widget("v1alpha1", "same", json!({"size": 1}))?;
        session.create_widget("v1alpha1", "pruned", json!({"size": 2, "color": "red"}))?;
        session.create_widget("v1alpha1", "invalid", json!({"size": 10}))?;
        let upgraded = [version("v1alpha1", false, false, any_object()), version("v1", true, true, any_object())];
        session.define(&upgraded, none())?;

        // The CRD returns as it was, without serving the version in which its objects were stored.
        session.shell(&format!("kubectl delete crd {CRD}; kuorum ctl recover crd/{CRD} --yes"))?;
        ensure!(spec_of(session, "pruned")? == json!({"size": 2, "color": "red"}));
        ensure!(planned(session, "same")?["action"] == "keep");

        session.shell(&format!("kubectl delete --raw {}", widgets("v1")))?;
        let strict = json!({"type": "object", "properties": {"size": {"type": "integer", "maximum": 9}}});
        // Once the added version is served, the new schema is in effect.
        session.define(&[version("v1", true, true, strict), version("v2", true, false, any_object())], none())?;
        ensure!(planned(session, "same")?["warnings"] == json!([]));
        ensure!(
            planned(session, "pruned")?["warnings"] == json!(["it loses .spec.color, which its CRD no longer has"])
        );
        ensure!(planned(session, "invalid")?["warnings"].to_string().contains("spec.size"));
        session.shell("kuorum ctl recover widget/pruned --yes")?;
        ensure!(spec_of(session, "pruned")? == json!({"size": 2}));
        ensure!(
            session
                .failure("kuorum ctl recover widget/invalid --yes")?
                .contains("less than or equal to 9")
        );
        Ok(())
    })
}

#[test]
fn conversion_webhook_converts_from_a_version_that_is_not_served() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let server = runtime.block_on(TestServer::start(MockResponses::default()));
    let webhook = |path: &str| {
        let config = json!({"url": format!("{}{path}", server.url), "caBundle": STANDARD.encode(&server.ca_pem)});
        json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": config}})
    };

    server.responses.set_handler("/convert", |review| {
        let mut review: Value = serde_json::from_str(&review.to_string()).unwrap_or_default();
        let mut request = review["request"].take();
        for object in request["objects"].as_array_mut().into_iter().flatten() {
            object["apiVersion"] = "example.com/v1".into();
            object["spec"] = json!({"replicas": object["spec"]["size"]});
        }

        review["response"] =
            json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]});
        (200, review.to_string())
    });

    with_session(&[], |session| {
        session.define(&[version("v1alpha1", true, true, any_object())], json!({"strategy": "None"}))?;
        session.create_widget("v1alpha1", "old", json!({"size": 3}))?;
        session.shell(&format!("kubectl delete --raw {}/old", widgets("v1alpha1")))?;

        let upgraded = [version("v1alpha1", false, false, any_object()), version("v1", true, true, any_object())];
        session.define(&upgraded, webhook("/missing"))?;
        let line = planned(session, "old")?;
        ensure!(line["action"] == "fail" && line["reason"].to_string().contains("conversion webhook"), "{line}");

        session.define(&upgraded, webhook("/convert"))?;
        session.shell("kuorum ctl recover widget/old --yes")?;
        ensure!(spec_of(session, "old")? == json!({"replicas": 3}));
        Ok(())
    })
}
