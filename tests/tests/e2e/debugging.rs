//! The log levels and the clients' accounts of running servers, and who may see them.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::Operator;
use kuorum_tests::{lock_machine, script, wait};
use serde_json::{Value, json};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = "open-sesame";

#[test]
fn a_running_server_logs_more_on_request_and_never_a_secret() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let admin = cluster.admin(1);
    let log = || fs::read_to_string(cluster.log("apiserver-1"));

    admin.send("PUT", "/debug/flags/v", &json!(2))?;
    admin.get(&format!("{SECRETS}/quiet"))?;
    admin.send("PUT", "/debug/flags/v", &json!(3))?;
    admin.get(&format!("{SECRETS}/a%0Ab?token={SECRET}&limit=1"))?;
    let line = cluster.wait_for_log("apiserver-1", r#"/secrets/a\nb?limit=1""#)?;
    let fields = [r#"HTTP verb="GET""#, "latency=", r#"userAgent="curl/"#, "audit-ID=", "srcIP=127.0.0.1:"];
    for field in fields
        .into_iter()
        .chain([r#"apf_pl="exempt""#, "resp=404", r#"user="kubernetes-admin""#])
    {
        ensure!(line.contains(field), "{field} is not in {line}");
    }
    ensure!(
        !log()?
            .lines()
            .any(|line| line.contains("quiet") && !line.contains("slow request"))
    );
    ensure!(!log()?.contains("sending a batch"), "verbosity 3 logs only requests");

    admin.send("PUT", "/debug/flags/v", &json!(10))?;
    ensure!(cluster.ctl(&["verbosity", "10"])?[0]["verbosity"] == 10);
    admin.send("POST", SECRETS, &json!({"metadata": {"name": "a"}, "stringData": {"a": SECRET}}))?;
    cluster.wait_for_log("apiserver-1", "sending a batch to the store")?;
    cluster.wait_for_log("storage-1", "proposing an entry")?;

    let everything = [log()?, fs::read_to_string(cluster.log("storage-1"))?, admin.get("/ui/state")?.body].concat();
    ensure!(!everything.contains(SECRET) && !everything.contains("b3Blbi1zZXNhbWU"));
    Ok(())
}

#[test]
fn only_administrators_see_clients_whose_text_stays_text() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let operator = Operator::new(&cluster)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    kubectl.run(&["create", "clusterrole", "viewer", "--verb=get", "--non-resource-url=/ui/*"])?;
    kubectl.run(&["create", "clusterrolebinding", "viewer", "--clusterrole=viewer", "--user=bob"])?;

    let mut curl = Command::new("curl");
    curl.args(["--silent", "--insecure", "--noproxy", "*", "--user-agent", "evil\u{9b}2J\u{202e}"]);
    let pki = cluster.dir().join("pki");
    curl.arg("--cert")
        .arg(pki.join("admin.crt"))
        .arg("--key")
        .arg(pki.join("admin.key"));
    script::run("curl", curl.arg(format!("{}/api/v1/%1b?n=[1-400]", cluster.admin(1).url)))?;

    let top = wait::until("the loop", || {
        let top = operator.shell("kuorum ctl top --sort-by failed", "")?;
        Ok(top.contains("is in a loop of lists").then_some(top))
    })?;
    let json = operator.shell("kuorum ctl top -w json", "")?;
    let line = cluster.wait_for_log("apiserver-1", "is in a loop of lists")?;
    for text in [top, json, line] {
        ensure!(text.contains("evil") && !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{text:?}");
    }

    // A scrape may get the counts of an earlier one.
    wait::until("the problem's metric", || {
        let metrics = cluster.admin(1).get("/metrics")?.body;
        Ok(metrics.contains(r#"kuorum_problems{kind="client"} 1"#).then_some(()))
    })?;
    ensure!(kubectl.run(&["get", "--raw", "/debug/clients"])?.contains("evil"));
    ensure!(
        kubectl
            .fails(&["get", "--raw", "/debug/clients", "--as=bob"])?
            .contains("Forbidden")
    );
    let page = wait::until("bob's page", || Ok(kubectl.run(&["get", "--raw", "/ui/state", "--as=bob"]).ok()))?;
    ensure!(page.contains("a problem names clients") && !page.contains("evil"), "{page}");
    ensure!(serde_json::from_str::<Value>(&page)?["top"].is_null());
    Ok(())
}
