//! Admission through kubectl: ServiceAccount, LimitRanger, PodSecurity, and ResourceQuota across two front-ends.

use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::{lock_machine, wait};

/// The number of pods created concurrently, and the number that the quota allows.
const BURST: usize = 12;
const QUOTA_PODS: usize = 5;

#[test]
fn service_accounts_limit_ranges_and_pod_security() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    check_service_accounts(&k)?;
    check_limit_ranges(&k)?;
    check_pod_security(&k)
}

/// Pods get the namespace's default ServiceAccount and a token volume. A missing ServiceAccount is named in the error.
fn check_service_accounts(k: &Kubectl) -> Result<()> {
    k.run(&["create", "namespace", "accounts"])?;
    let n = ["-n", "accounts"];
    let run = |arguments: &[&str]| k.run(&[&n[..], arguments].concat());
    run(&["run", "a", "--image=example.com/a:1"])?;
    let pod = k.json(&["-n", "accounts", "get", "pod", "a"])?;
    ensure!(pod["spec"]["serviceAccountName"] == "default", "{pod}");

    let mount = &pod["spec"]["containers"][0]["volumeMounts"][0];
    ensure!(mount["mountPath"] == "/var/run/secrets/kubernetes.io/serviceaccount", "{mount}");
    ensure!(mount["name"].as_str().is_some_and(|name| name.starts_with("kube-api-access-")), "{mount}");
    let sources = &pod["spec"]["volumes"][0]["projected"]["sources"];
    ensure!(sources[0]["serviceAccountToken"]["path"] == "token", "{sources}");
    ensure!(sources[1]["configMap"]["name"] == "kube-root-ca.crt", "{sources}");
    wait::until("kube-root-ca.crt", || Ok(run(&["get", "configmap", "kube-root-ca.crt"]).ok()))?;

    let other = r#"{"spec":{"serviceAccountName":"other"}}"#;
    let create = ["-n", "accounts", "run", "b", "--image=example.com/a:1", "--overrides", other];
    let error = k.fails(&create)?;
    let expected = r#"error looking up service account accounts/other: serviceaccount "other" not found"#;
    ensure!(error.contains(expected), "{error}");
    run(&["create", "serviceaccount", "other"])?;
    k.run(&create)?;

    run(&["delete", "serviceaccount", "default"])?;
    wait::until("a new default ServiceAccount", || Ok(run(&["get", "serviceaccount", "default"]).ok())).map(drop)
}

fn check_limit_ranges(k: &Kubectl) -> Result<()> {
    k.create_namespace("limits")?;
    let range = r#"{"spec":{"limits":[{"type":"Container","default":{"cpu":"200m"},"max":{"cpu":"300m"}}]}}"#;
    let file = tempfile::NamedTempFile::new()?;
    let range = format!(r#"{{"apiVersion":"v1","kind":"LimitRange","metadata":{{"name":"l"}},{}"#, &range[1..]);
    std::fs::write(file.path(), range)?;
    k.run(&["-n", "limits", "create", "-f", &file.path().display().to_string()])?;
    k.run(&["-n", "limits", "run", "a", "--image=example.com/a:1"])?;

    let pod = k.json(&["-n", "limits", "get", "pod", "a"])?;
    let resources = &pod["spec"]["containers"][0]["resources"];
    ensure!(resources["limits"]["cpu"] == "200m" && resources["requests"]["cpu"] == "200m", "{resources}");
    let over_limit = r#"{"spec":{"containers":[{"name":"b","image":"i","resources":{"limits":{"cpu":"1"}}}]}}"#;
    let error = k.fails(&["-n", "limits", "run", "b", "--image=i", "--overrides", over_limit])?;
    ensure!(error.contains("maximum cpu usage per Container is 300m, but limit is 1"), "{error}");
    Ok(())
}

fn check_pod_security(k: &Kubectl) -> Result<()> {
    k.create_namespace("safe")?;
    k.run(&["-n", "safe", "run", "a", "--image=i", "--privileged"])?;
    let levels = ["pod-security.kubernetes.io/enforce=baseline", "pod-security.kubernetes.io/warn=restricted"];
    let Outcome { code, stderr: text, .. } = k.try_run(&["label", "namespace", "safe", levels[0], levels[1]])?;
    let warning = r#"existing pods in namespace "safe" violate the new PodSecurity enforce level "baseline:latest""#;
    ensure!(code == 0 && text.contains(warning) && text.contains("a: privileged"), "{text}");

    let error = k.fails(&["-n", "safe", "run", "b", "--image=i", "--privileged"])?;
    ensure!(error.contains(r#"violates PodSecurity "baseline:latest": privileged"#), "{error}");
    let Outcome { code, stderr: text, .. } = k.try_run(&["-n", "safe", "create", "deployment", "d", "--image=i"])?;
    ensure!(code == 0 && text.contains(r#"would violate PodSecurity "restricted:latest""#), "{code}: {text}");
    let Outcome { code, stderr: text, .. } =
        k.try_run(&["label", "namespace", "safe", "pod-security.kubernetes.io/warn=much", "--overwrite"])?;
    ensure!(code != 0 && text.contains("must be one of privileged, baseline, restricted"), "{text}");
    Ok(())
}

/// A burst through two front-ends fills a quota exactly, and deletions release it.
#[test]
fn quota_holds_across_two_front_ends() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 2)?;
    let kubectls = [1, 2].map(|i| Kubectl::newest(&cluster.kubeconfig_of(i)));
    let [one, two] = kubectls;
    let one = one?;
    let two = two?;
    one.create_namespace("q")?;
    one.run(&["-n", "q", "create", "quota", "few", &format!("--hard=pods={QUOTA_PODS}")])?;

    let used = |k: &Kubectl| -> Result<String> {
        k.run(&["-n", "q", "get", "quota", "few", "-o", "jsonpath={.status.used.pods}"])
    };
    wait::until("the quota status", || Ok((used(&one)? == "0").then_some(())))?;

    let burst: Vec<Child> = (0..BURST)
        .map(|i| {
            let k = if i % 2 == 0 { &one } else { &two };
            let mut run = k.command(&["-n", "q", "run", &format!("p{i}"), "--image=i"]);
            run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("start kubectl")
        })
        .collect::<Result<_>>()?;

    let mut created = 0;
    for mut child in burst {
        created += usize::from(child.wait()?.success());
    }

    ensure!(created == QUOTA_PODS, "{created} pods were created");
    ensure!(used(&two)? == QUOTA_PODS.to_string());
    let error = two.fails(&["-n", "q", "run", "late", "--image=i"])?;
    ensure!(error.contains("exceeded quota: few, requested: pods=1, used: pods=5, limited: pods=5"), "{error}");
    two.run(&["-n", "q", "delete", "pod", "--all", "--force", "--grace-period=0"])?;
    wait::until("the quota usage to be released", || Ok((used(&one)? == "0").then_some(())))?;
    two.run(&["-n", "q", "run", "late", "--image=i"])?;
    cluster.check_logs()
}
