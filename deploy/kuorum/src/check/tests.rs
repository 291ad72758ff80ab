//! Tests the findings for manifests and command lines.

use super::report::Severity::{self, Blocker, NotChecked, Warning};
use super::*;

async fn findings(content: &str) -> Result<Vec<(Severity, String)>> {
    crate::runtime::install_crypto();
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), content)?;
    let args = CheckArgs {
        paths: vec![file.path().to_owned()],
        command_line: Vec::new(),
        snapshot: None,
        encryption_provider_config: None,
        write_out: Output::Json,
    };
    let report = check(&args, crate::cli::parse_server).await?;
    Ok(report.findings.into_iter().map(|finding| (finding.severity, finding.message)).collect())
}

async fn assert_findings(content: &str, expected: &[(Severity, &str)]) {
    let actual = findings(content).await.unwrap();
    let matches = |((severity, message), expected): (&(Severity, String), &(Severity, &str))| {
        *severity == expected.0 && message.contains(expected.1)
    };
    assert!(actual.len() == expected.len() && actual.iter().zip(expected).all(matches), "{content}: {actual:#?}");
}

#[tokio::test]
async fn every_problem_of_a_manifest_is_reported() {
    let manifest = r"
kind: Pod
spec:
  containers:
  - {name: sidecar, image: busybox}
  - image: registry.example.com:5000/kube-apiserver:v1.30.2
    command: [kube-apiserver, --teleport, --secure-port, '$(PORT)', --advertise-address=$(IP), --watch-cache=false]
    args: [--etcd-servers-overrides=/events#http://a, '--feature-gates=KMSv1=true,Teleport=true', --client-ca-file=/none]
    env: [{name: PORT, value: '443'}, {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
";
    let expected = [
        (NotChecked, "the kubelet sets IP"),
        (Blocker, "--teleport"),
        (Warning, "--watch-cache has no effect"),
        (Warning, "single store"),
        (NotChecked, "/none is not on this machine"),
        (Warning, "does not implement Kubernetes 1.30"),
        (Warning, "Teleport is unknown"),
        (Blocker, "KMSv1 is always false"),
    ];
    assert_findings(manifest, &expected).await;
}

#[tokio::test]
async fn command_lines_get_the_validation_of_their_server() {
    assert_findings("--allow-privileged=true\r\n--authorization-mode=Node,RBAC\r\n", &[]).await;
    let unit =
        "[Service]\nExecStart=/bin/kube-apiserver \\\n --enable-admission-plugins='PodSecurityPolicy'\nRestart=always";
    assert_findings(unit, &[(Blocker, "\"PodSecurityPolicy\" is unknown")]).await;
    assert_findings("kube-apiserver --etcd-servers=unix://kine.sock", &[(Blocker, "kine")]).await;
    assert_findings("kube-apiserver --audit-policy-file=/dev/null", &[(Blocker, "audit policy")]).await;
    assert_findings(
        "exec etcd --max-wals=3 --heartbeat-interval=900",
        &[(Warning, "max-wals"), (Blocker, "heartbeat")],
    )
    .await;
}

#[tokio::test]
async fn flags_that_require_each_other_are_blockers_only_without_their_partner() {
    let pairs = "--kubelet-client-certificate=/none --proxy-client-key-file /none \
                 --kubelet-client-key=/none --proxy-client-cert-file /none";
    let files = (NotChecked, "/none is not on this machine");

    assert_findings(pairs, &[files]).await;
    assert_findings(&format!("--teleport {pairs} --warp"), &[(Blocker, "--teleport"), (Blocker, "--warp"), files])
        .await;
    assert_findings("--kubelet-client-certificate=/none", &[(Blocker, "--kubelet-client-key")]).await;

    let manifest = r"
kind: Pod
spec:
  containers:
  - command: [kube-apiserver, --kubelet-client-certificate=/none, --kubelet-client-key=/none/$(NODE)]
    env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
";
    assert_findings(manifest, &[(NotChecked, "the kubelet sets NODE"), files]).await;
}

#[tokio::test]
async fn other_files_are_errors() {
    for content in ["", "kubelet --v=2", "kube-apiserver --v='2", "kind: Pod\nspec: {}", "kind: Pod\nspec: {"] {
        assert!(findings(content).await.is_err(), "{content}");
    }
}
