//! Certificates that expire show in metrics, logs, `/health` and `/ui/`, until they are rotated.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::runbook::{self, Operator};
use kuorum_tests::{lock_machine, paths, script, wait};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use time::{Duration, OffsetDateTime};

use crate::status_page::wait_for_state;

const GAUGE: &str = "kuorum_certificate_expiration_timestamp_seconds";

/// Replaces a certificate of a directory's CA with one for the same key that expires at `not_after`.
fn reissue(store: &Path, name: &str, role: &str, not_after: OffsetDateTime) -> Result<()> {
    let read = |file: &str| fs::read_to_string(store.join(file));
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt")?, KeyPair::from_pem(&read("ca.key")?)?)?;
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, role);
    params.not_after = not_after;

    let certificate = params.signed_by(&KeyPair::from_pem(&read(&format!("{name}.key"))?)?, &issuer)?;
    fs::write(store.join("new.crt"), certificate.pem())?;
    Ok(fs::rename(store.join("new.crt"), store.join(format!("{name}.crt")))?)
}

/// Gets a path of the member as the operator, and returns the body. `flags` go to curl.
fn curl_member(cluster: &Cluster, path: &str, flags: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.dir().join("pki/store"))
        .args(["-s", "-m", "10", "--cacert", "ca.crt"]);
    curl.args(["--cert", "operator.crt", "--key", "operator.key"]).args(flags);
    Ok(String::from_utf8(curl.arg(format!("{}{path}", cluster.endpoints()[0])).output()?.stdout)?)
}

fn gauge(metrics: &str, certificate: &str) -> Option<i64> {
    let series = format!("{GAUGE}{{certificate=\"{certificate}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn count_lines(cluster: &Cluster, name: &str, text: &str) -> Result<usize> {
    Ok(fs::read_to_string(cluster.log(name))?
        .lines()
        .filter(|line| line.contains(text))
        .count())
}

#[test]
fn expiry_is_reported_until_the_certificates_are_rotated() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;

    let store = cluster.dir().join("pki/store");
    let wait_for_gauges = |what: &str, expected: &dyn Fn(i64) -> bool| {
        wait::until(what, || {
            let member = curl_member(&cluster, "/metrics", &["-k"])?;
            let front_end = kubectl.run(&["get", "--raw", "/metrics"])?;
            let leaves = [gauge(&member, "client"), gauge(&member, "peer"), gauge(&front_end, "store-client")];
            let others = [gauge(&member, "client-ca"), gauge(&member, "peer-ca")].into_iter();
            let mut others = others.chain(["serving", "client-ca", "store-ca"].map(|name| gauge(&front_end, name)));
            Ok((leaves.iter().all(|leaf| leaf.is_some_and(expected)) && others.all(|other| other.is_some()))
                .then_some(()))
        })
    };

    // A warning is repeated when one whole day less is left, which must not happen during the test.
    let soon = OffsetDateTime::now_utc() + Duration::days(3) + Duration::hours(12);
    reissue(&store, "storage-1", "kuorum:peer", soon)?;
    reissue(&store, "front-end", "kuorum:front-end", soon)?;
    wait_for_gauges("the new expiry", &|not_after| not_after == soon.unix_timestamp())?;
    cluster.wait_for_log("storage-1", "storage-1.crt expires at")?;
    cluster.wait_for_log("apiserver-1", "front-end.crt expires at")?;

    let due = |state: &serde_json::Value| state["certificates"].to_string().matches(r#""isDue":true"#).count();
    wait_for_state(&kubectl, "three certificates that are due", |state| due(state) == 3)?;
    ensure!(curl_member(&cluster, "/health", &[])?.contains(r#""health":"true""#));

    reissue(&store, "storage-1", "kuorum:peer", OffsetDateTime::now_utc() - Duration::minutes(1))?;
    wait::until("a failing /health", || {
        Ok(curl_member(&cluster, "/health", &["-k"])?
            .contains("storage-1.crt expired at")
            .then_some(()))
    })?;
    cluster.wait_for_log("storage-1", "storage-1.crt expired at")?;
    let started = std::time::Instant::now();

    // /health fails as soon as either listener has reloaded the files, which may be the peer listener.
    wait::until("a rejected certificate", || Ok(curl_member(&cluster, "/health", &[])?.is_empty().then_some(())))?;
    for _ in 0..10 {
        ensure!(curl_member(&cluster, "/health", &[])?.is_empty(), "curl must reject the certificate");
    }

    cluster.wait_for_log("storage-1", "CertificateExpired")?;
    let warnings = count_lines(&cluster, "storage-1", "TLS handshake failed")?;
    ensure!(warnings as u64 <= 1 + started.elapsed().as_secs() / 5, "{warnings} warnings");
    ensure!(count_lines(&cluster, "storage-1", "storage-1.crt expires at")? == 1);

    let mut rotate = Command::new(paths::kuorum());
    script::run(
        "pki rotate",
        rotate
            .args(["pki", "rotate", "--expiring-within=30", "--dir"])
            .arg(cluster.dir().join("pki")),
    )?;
    wait_for_gauges("the renewed certificates", &|not_after| not_after > soon.unix_timestamp())?;
    ensure!(curl_member(&cluster, "/health", &[])?.contains(r#""health":"true""#));
    wait_for_state(&kubectl, "no certificate that is due", |state| due(state) == 0)?;

    // A client that does not trust the front-end's CA.
    let server = cluster.admin(1).url;
    Command::new("curl")
        .arg("-s")
        .arg("--cacert")
        .arg(store.join("ca.crt"))
        .arg(server)
        .output()?;
    cluster.wait_for_log("apiserver-1", "UnknownCA").map(drop)
}

#[test]
fn an_expired_kubeconfig_is_reported_and_renewed_as_the_manual_says() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let mut operator = Operator::new(&cluster)?;
    let pki = cluster.dir().join("pki");
    let server = cluster.admin(1).url;
    let expired_count = |operator: &Operator<'_>| -> Result<Option<String>> {
        let metrics = operator.kubectl().run(&["get", "--raw", "/metrics"])?;
        let bucket = r#"apiserver_client_certificate_expiration_seconds_bucket{le="0"} "#;
        Ok(metrics.lines().find_map(|line| line.strip_prefix(bucket)).map(str::to_owned))
    };

    let created = operator.shell(&format!("kuorum kubeconfig --server {server} --user jane --days 2 -o jane"), "")?;
    ensure!(created.contains(r#"the certificate of "jane" expires on"#), "{created}");
    operator.shell("kubectl --kubeconfig jane get --raw /api", "")?;
    ensure!(
        cluster
            .wait_for_log("apiserver-1", "client certificate expires at")?
            .contains("jane")
    );

    let yesterday = OffsetDateTime::now_utc() - Duration::days(1);
    reissue(&pki.join("store"), "backup", "stranger", yesterday)?;
    reissue(&pki, "admin", "system:masters", yesterday)?;
    for (name, expected_count) in [("store/backup", "0"), ("admin", "2")] {
        for _ in 0..2 {
            let curl = format!("curl -sk --noproxy '*' --cert pki/{name}.crt --key pki/{name}.key {server}/api");
            ensure!(operator.shell(&curl, "")?.contains("Unauthorized"));
        }
        wait::until("the metric", || Ok(expired_count(&operator)?.filter(|count| count == expected_count)))?;
    }

    ensure!(
        cluster
            .wait_for_log("apiserver-1", "client certificate expired at")?
            .contains("admin")
    );
    ensure!(count_lines(&cluster, "apiserver-1", "client certificate expired at")? == 1);
    let refused = operator.shell("kuorum kubeconfig -o new", "");
    ensure!(refused.is_err_and(|error| error.to_string().contains("admin.crt expired on")));

    operator.set("KUBECONFIG", cluster.dir().join("jane").display());
    operator.shell(r#"kubectl config set-credentials jane --embed-certs --client-certificate pki/admin.crt --client-key pki/admin.key"#, "")?;
    let rejected = format!("{:?}", operator.shell("kubectl get --raw /api", ""));
    ensure!(rejected.contains("You must be logged in"), "{rejected}");

    let [renew] = runbook::steps("certificates.md", "Renewal")?;
    operator.run(&renew, "")?;
    ensure!(!operator.run(&renew, "")?.contains("renewed"), "nothing is due a second time");
    operator
        .shell("kubectl get --raw /api && kuorum kubeconfig -o new", "")
        .map(drop)
}
