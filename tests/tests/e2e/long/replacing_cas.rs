//! Follows the manual to replace every CA and the service account key of a cluster that keeps serving.

use std::fs;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::{self, Operator, Step};
use kuorum_tests::{lock_machine, wait};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const TRUST: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

fn get(cluster: &Cluster, path: &str) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.admin(1).get(path)?.body).unwrap_or_default())
}

/// Returns a value of the token Secret.
fn secret(cluster: &Cluster, key: &str) -> Result<String> {
    let secret = get(cluster, &format!("{SECRETS}/legacy"))?;
    Ok(String::from_utf8(BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap_or_default())?)?)
}

fn is_accepted(cluster: &Cluster, token: &str) -> Result<bool> {
    let review = json!({"spec": {"token": token}});
    let response = cluster
        .admin(1)
        .send("POST", "/apis/authentication.k8s.io/v1/tokenreviews", &review)?;
    ensure!(response.code == 201, "{response:?}");
    Ok(serde_json::from_str::<Value>(&response.body)?["status"]["authenticated"] == true)
}

/// Waits until every object that has a copy of a CA has the same certificates as its file.
fn wait_for_copies(cluster: &Cluster) -> Result<()> {
    let file = |name: &str| fs::read_to_string(cluster.dir().join("pki").join(name));
    let ca = file("ca.crt")?;
    let proxy_ca = file("front-proxy-ca.crt")?;
    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };

    wait::until("the copies of the CAs", || {
        let root = get(cluster, "/api/v1/namespaces/default/configmaps/kube-root-ca.crt")?;
        let trust = get(cluster, TRUST)?;
        let has = |key: &str, bundle: &str| sorted(trust["data"][key].as_str().unwrap_or_default()) == sorted(bundle);
        let is_current = root["data"]["ca.crt"] == ca.as_str() && secret(cluster, "ca.crt")? == ca;
        Ok((is_current && has("client-ca-file", &ca) && has("requestheader-client-ca-file", &proxy_ca)).then_some(()))
    })
}

/// Waits until every member and the front-end accept new connections with the current files.
fn wait_for_reloads(operator: &Operator<'_>) -> Result<()> {
    let probe = "kuorum ctl health --cluster && kubectl get --raw /readyz";
    wait::until("the reloads", || Ok(operator.shell(probe, "").ok())).map(drop)
}

fn run_twice(operator: &Operator<'_>, step: &Step) -> Result<()> {
    operator.run(step, "")?;
    let again = operator.run(step, "")?;
    ensure!(!again.contains("wrote"), "{again}");
    Ok(())
}

/// Runs `phase`, and fails if a write with the operator's kubeconfig fails meanwhile.
fn while_serving(cluster: &Cluster, phase: impl FnOnce() -> Result<()>) -> Result<()> {
    Kubectl::newest(&cluster.kubeconfig_of(1))?.while_writing(phase)
}

fn start(stores: usize) -> Result<Cluster> {
    let cluster = Cluster::start(stores, 1)?;
    let metadata = json!({"name": "legacy", "annotations": {"kubernetes.io/service-account.name": "default"}});
    let secret = json!({"metadata": metadata, "type": "kubernetes.io/service-account-token"});
    ensure!(cluster.admin(1).send("POST", SECRETS, &secret)?.code == 201);
    wait_for_copies(&cluster)?;
    Ok(cluster)
}

#[test]
fn no_request_fails_while_the_cas_are_replaced() -> Result<()> {
    let _machine = lock_machine();
    let cluster = start(3)?;
    let mut operator = Operator::new(&cluster)?;
    operator.set("SIGNERS", "cluster-ca front-proxy-ca store-ca");
    let [trust, sign, retire, forget] = runbook::steps("certificates.md", "Replacing a CA")?;
    operator.shell("cp -r pki old-pki", "")?;
    let token = secret(&cluster, "token")?;

    // The old CAs verify the servers only until `sign`, so these clients take the current bundles.
    let old_clients = [
        format!(
            "curl -sf --noproxy '*' --cacert pki/ca.crt --cert old-pki/admin.crt --key old-pki/admin.key {}/api",
            cluster.admin(1).url
        ),
        "kuorum ctl status --cert old-pki/store/operator.crt --key old-pki/store/operator.key".to_owned(),
    ];

    while_serving(&cluster, || {
        run_twice(&operator, &trust)?;
        wait_for_copies(&cluster)
    })?;
    while_serving(&cluster, || {
        run_twice(&operator, &sign)?;
        let old_ca = format!("curl -s --noproxy '*' --cacert old-pki/ca.crt {}", cluster.admin(1).url);
        wait::until("the new serving certificate", || Ok(operator.shell(&old_ca, "").err()))?;
        wait_for_reloads(&operator)?;
        old_clients.iter().try_for_each(|client| operator.shell(client, "").map(drop))
    })?;

    while_serving(&cluster, || {
        run_twice(&operator, &retire)?;
        for client in &old_clients {
            wait::until("the rejection of an old certificate", || Ok(operator.shell(client, "").err()))?;
        }

        // The front-end reloads its two CA files independently.
        wait::until("the reload of the front proxy CA", || {
            run_twice(&operator, &forget)?;
            let trust = get(&cluster, TRUST)?;
            let is_single = |key: &str| trust["data"][key].to_string().matches("BEGIN").count() == 1;
            Ok((is_single("client-ca-file") && is_single("requestheader-client-ca-file")).then_some(()))
        })?;
        wait_for_copies(&cluster)
    })?;
    ensure!(secret(&cluster, "token")? == token, "a new CA needs no new token");

    // Established connections would hide a server that has not reloaded.
    for name in cluster.store_names() {
        cluster.crash(&name)?.start()?;
    }
    wait_for_reloads(&operator)?;
    operator.kubectl().run(&["create", "configmap", "after"])?;
    cluster.check_logs()
}

#[test]
fn old_tokens_are_valid_until_their_key_is_retired() -> Result<()> {
    let _machine = lock_machine();
    let cluster = start(1)?;
    let mut operator = Operator::new(&cluster)?;
    operator.set("SIGNERS", "service-account-key");
    operator.set("SECRET", "legacy");

    let [trust, sign, retire, _] = runbook::steps("certificates.md", "Replacing a CA")?;
    let [renew_secret] = runbook::steps("certificates.md", "Replacing the service account key")?;
    let phase = |step: &Step| {
        run_twice(&operator, step)?;
        // As in the package's and the chart's settings, only the signing key's file is named.
        let mut front_end = cluster.crash("apiserver-1")?;
        if let Ok(file) = front_end.flag("--service-account-key-file").map(str::to_owned) {
            front_end.replace_in_arguments(&format!(" --service-account-key-file {file}"), "");
        }

        let removed = front_end.flag("--service-account-key-file");
        ensure!(removed.is_err_and(|error| error.to_string().contains("has no flag")));
        front_end.start()
    };

    let request = json!({"spec": {}});
    let issued = cluster
        .admin(1)
        .send("POST", "/api/v1/namespaces/default/serviceaccounts/default/token", &request)?;
    let issued: Value = serde_json::from_str(&issued.body)?;
    let old = issued["status"]["token"].as_str().unwrap_or_default();
    phase(&trust)?;
    phase(&sign)?;
    operator.run(&renew_secret, "")?;

    let new = wait::until("a new token", || Ok(Some(secret(&cluster, "token")?).filter(|token| !token.is_empty())))?;
    ensure!(is_accepted(&cluster, old)? && is_accepted(&cluster, &new)?);
    phase(&retire)?;
    ensure!(!is_accepted(&cluster, old)? && is_accepted(&cluster, &new)?);
    cluster.check_logs()
}
