//! Tests the findings for manifests and command lines.

mod certificates;

use clap::FromArgMatches;
use serde_json::{Value, json};

use super::report::Severity::{self, Blocker, NotChecked, Warning};
use super::*;

const REFUSED: (Severity, &str) = (Blocker, "--teleport");

async fn report_of(path: &Path) -> Result<Report> {
    let command = CheckArgs::augment_args(clap::Command::new("check"));
    let args = CheckArgs::from_arg_matches(&command.try_get_matches_from([Path::new("check"), path])?)?;
    check(&args, crate::cli::parse_server).await
}

/// Leaves out the defaults that differ, on which nearly every short command line relies.
async fn findings(content: &str) -> Result<Vec<(Severity, String)>> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), content)?;

    let mut findings = report_of(file.path()).await?.findings;
    findings.retain(|finding| !finding.message.starts_with("a default differs"));
    Ok(findings
        .into_iter()
        .map(|finding| (finding.severity, finding.message))
        .collect())
}

fn pod(command: &[&str]) -> Value {
    json!({"kind": "Pod", "spec": {"containers": [{"name": "kube-apiserver", "command": command}]}})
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
        (NotChecked, "--advertise-address"),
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
    let others = (NotChecked, "its other settings");
    let files = (NotChecked, "/none is not on this machine");

    assert_findings(pairs, &[files]).await;
    assert_findings(&format!("--teleport {pairs} --warp"), &[(Blocker, "--teleport"), (Blocker, "--warp"), files])
        .await;
    assert_findings("--kubelet-client-certificate=/none", &[(Blocker, "--kubelet-client-key"), others]).await;

    let manifest = r"
kind: Pod
spec:
  containers:
  - command: [kube-apiserver, --kubelet-client-certificate=/none, --kubelet-client-key=/none/$(NODE)]
    env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
";
    assert_findings(manifest, &[(NotChecked, "--kubelet-client-key"), (NotChecked, "whether it starts"), others]).await;
}

#[tokio::test]
async fn lists_workloads_and_later_documents_are_read() {
    let refused = pod(&["kube-apiserver", "--teleport"]);

    assert_findings(&format!("---\n{}\n---\n{refused}", pod(&["etcd"])), &[REFUSED]).await;
    assert_findings(&json!({"kind": "List", "items": [refused, refused]}).to_string(), &[REFUSED, REFUSED]).await;
    assert_findings(&json!({"kind": "Deployment", "spec": {"template": refused}}).to_string(), &[REFUSED]).await;
}

#[tokio::test]
async fn the_command_of_a_script_is_found() {
    for script in [
        "exec kube-apiserver \\\n  --teleport 1>>server.log 2>&1",
        "mkdir -p /var/lib/etcd # it's needed\nA=b /bin/kube-apiserver '--tele'\"port\" | tee -a log",
        "/go-runner --also-stdout /bin/kube-apiserver --teleport &> log",
    ] {
        assert_findings(&pod(&["/bin/bash", "-ec", script]).to_string(), &[REFUSED]).await;
    }
}

#[tokio::test]
async fn what_the_input_does_not_tell_is_not_checked() {
    assert_findings(&pod(&["/start.sh"]).to_string(), &[(NotChecked, "not understood")]).await;
    assert_findings("[Service]\nExecStart=/start.sh", &[(NotChecked, "ExecStart")]).await;
    assert_findings("kube-apiserver --secure-port=$(cat port | head)", &[(NotChecked, "--secure-port")]).await;
    assert_findings(". /etc/etcd.env; etcd", &[(NotChecked, "the script")]).await;
    assert_findings("etcd --config-file=/none", &[(NotChecked, "/none"), (NotChecked, "other settings")]).await;

    let unit = "[Service]\nEnvironmentFile=-/none\nExecStart=/bin/kube-apiserver $OPTIONS";
    assert_findings(unit, &[(NotChecked, "/none"), (NotChecked, "$OPTIONS"), (NotChecked, "defaults")]).await;
}

#[tokio::test]
async fn a_unit_is_read_with_its_drop_ins_and_environment_files() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    std::fs::create_dir(dir.path().join("etcd.service.d")).unwrap();
    write("etcd.service", &format!("[Service]\nEnvironmentFile={}/%p.env\nExecStart=etcd --old", dir.path().display()));
    write("etcd.service.d/a.conf", "[Service]\nExecStart=\nExecStart=-/bin/etcd $UNSET \\\n# note\n $OPTIONS");
    write("etcd.env", "OPTIONS=\"--snapshot-count=9\n --teleport\"\nETCD_HEARTBEAT_INTERVAL=900\n");

    let report = report_of(&dir.path().join("etcd.service")).await.unwrap();

    assert_eq!(report.servers.len(), 1);
    assert_eq!(report.files.len(), 3);
    assert_eq!(report.blockers(), 2, "{report}");
    let text = report.to_string();
    assert!(text.contains("--teleport") && text.contains("heartbeat"), "{text}");
}

#[tokio::test]
async fn the_certificates_of_a_member_are_loaded() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display().to_string();
    let urls = "--listen-client-urls=https://127.0.0.1:2379 --advertise-client-urls=https://127.0.0.1:2379";

    let line = format!("etcd {urls} --cert-file={path} --key-file={path} --trusted-ca-file={path}");
    assert_findings(&line, &[(Blocker, path.as_str())]).await;
}

#[cfg(target_os = "linux")]
#[test]
fn a_process_is_read_with_its_environment() {
    use std::io::Read;
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    let mut command = Command::new("bash");
    command.arg0("etcd").args(["-c", "echo; read"]).env("ETCD_NAME", "a b");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

    let servers = input::from_process(child.id()).unwrap();
    child.wait().unwrap();

    assert_eq!(servers[0].arguments[1].text, "echo; read");
    assert_eq!(servers[0].env["ETCD_NAME"], "a b");
}

#[test]
fn a_default_differs_only_without_its_flag() {
    let needed = |line: &str| -> Vec<&'static str> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let servers = input::from_words(&words, "a test").unwrap();
        defaults::differences(&servers[0])
            .unwrap()
            .iter()
            .map(|difference| difference.flag)
            .collect()
    };

    assert_eq!(needed("kube-apiserver --cert-dir=a"), ["--authorization-mode=AlwaysAllow"]);
    let explicit = "kube-apiserver --authorization_config a --tls-cert-file=a";
    assert!(needed(explicit).is_empty());
}

#[test]
fn a_snapshot_of_the_oldest_release_may_be_older() {
    let mut report = Report::default();
    data::check_release(Some(Release::LATEST), &mut report);
    assert!(report.findings.is_empty());

    data::check_release(Some(Release::OLDEST), &mut report);
    assert!(report.findings[0].message.contains("or older"));
}

#[tokio::test]
async fn other_files_are_errors() {
    for (content, expected) in [
        ("", "has no command line"),
        ("kubelet --v=2", "has no command line"),
        ("kube-apiserver --v='2", "quotation mark is not closed"),
        ("kind: Pod\nspec: {}", "has no command line"),
        ("kind: Pod\nspec: {", "is not YAML"),
        ("{\"kind\": \"Pod\", \"command\": [\n\"kube-apiserver\"\n", "is not YAML"),
        ("kind: Pod\n---\nspec: {", "is not YAML"),
    ] {
        let error = findings(content).await.map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{content}: {error}");
    }
}

#[tokio::test]
async fn a_file_that_is_not_yaml_does_not_hide_the_rest_of_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a.txt"), "a: [").unwrap();
    std::fs::write(dir.path().join("b.yaml"), pod(&["etcd"]).to_string()).unwrap();

    let report = report_of(dir.path()).await.unwrap();

    assert_eq!(report.servers.len(), 1);
    assert_eq!(report.findings[0].severity, NotChecked);
    assert!(report.findings[0].message.contains("a.txt: it is not YAML"), "{report}");
}

#[tokio::test]
async fn a_manifest_is_read_as_the_kubelet_reads_it() {
    let repeated = (Warning, "repeats a key");

    let last_wins = "kind: Pod\nspec:\n  containers:\n  - command: [etcd]\n    command: [kube-apiserver, --teleport]";
    assert_findings(last_wins, &[(Warning, "line 5: key \"command\""), REFUSED]).await;

    let spec = r#"{"containers": [{"command": ["\/bin\/kube-apiserver", "--teleport"]}]}"#;
    assert_findings(&format!(r#"{{"kind": "Pod", "spec": {spec}}}"#), &[REFUSED]).await;
    let merged = format!(r#"{{"kind": "Pod", "spec": {spec}, "spec": {{"hostNetwork": true}}}}"#);
    assert_findings(&merged, &[repeated, REFUSED]).await;

    let refused = pod(&["kube-apiserver", "--teleport"]);
    assert_findings(&format!("%YAML 1.1\n---\n{refused}"), &[REFUSED]).await;
    assert_findings(&format!("# {}\n{refused}", "x".repeat(2 << 20)), &[REFUSED]).await;
}

#[tokio::test]
async fn an_unreadable_file_of_a_directory_is_a_blocker_unless_it_is_plainly_unrelated() {
    let too_large = format!("# {}", "x".repeat(10 << 20));
    for (name, content, blockers) in [
        ("kube-apiserver.yaml", "spec: {", 1),
        ("kube-apiserver.yaml", "", 1),
        ("etcd.json", too_large.as_str(), 1),
        ("a.bak", "kind: Pod\nspec:\n\tcontainers: [{command: [etcd]}]", 1),
        ("a.conf", "[Service]\nExecStart=/bin/etcd", 1),
        ("start", "kube-apiserver --teleport", 1),
        ("kube-scheduler.yaml", "kind: Pod\nspec: {containers: [{command: [kube-scheduler]", 0),
        ("README", "[Manifests] of etcd and kube-apiserver: do not edit", 0),
        ("etcd.db", "\0\0 kind: Pod etcd", 0),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(name), content).unwrap();
        std::fs::write(dir.path().join("b.yaml"), pod(&["etcd"]).to_string()).unwrap();

        let report = report_of(dir.path()).await.unwrap();

        assert_eq!(report.blockers(), blockers, "{name}: {report}");
        assert!(report.findings.iter().any(|finding| finding.message.contains(name)), "{name}: {report}");
    }
}

#[tokio::test]
async fn a_manifest_that_is_cut_off_anywhere_is_never_passed_over() {
    let manifest =
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\nspec:\n  containers:\n  - command:\n    - kube-apiserver";
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("b.yaml"), pod(&["etcd"]).to_string()).unwrap();
    std::fs::write(dir.path().join("etcd-service.yaml"), "apiVersion: v1\nkind: Service").unwrap();
    std::fs::write(dir.path().join("kube-scheduler.yaml"), "apiVersion: v1\nkind: Pod").unwrap();

    for length in 0..manifest.len() {
        std::fs::write(dir.path().join("kube-apiserver.yaml"), &manifest[..length]).unwrap();
        let report = report_of(dir.path()).await.unwrap();

        assert_eq!(report.blockers(), 1, "{length}: {report}");
        assert!(report.findings[0].message.contains("kube-apiserver.yaml may describe a server"), "{report}");
    }

    std::fs::write(dir.path().join("kube-apiserver.yaml"), format!("{manifest}\n    - --v=1")).unwrap();
    let report = report_of(dir.path()).await.unwrap();
    assert!(report.to_string().contains("is it cut off?") && report.blockers() == 1, "{report}");
}

#[tokio::test]
async fn what_yaml_does_not_read_as_a_string_is_a_blocker_that_shows_it() {
    let manifest = r"
kind: Pod
spec:
  containers:
  - command:
    - kube-apiserver
    - --oidc-username-prefix=oidc:
    - --oidc-groups-prefix=a: b
    args: [--secure-port, 443]
    env: [{name: A, value: true}]
";
    let expected = [
        "`--oidc-username-prefix=oidc:` in quotes",
        "`--oidc-groups-prefix=a: b`",
        "`443`",
        "`true`",
        "--oidc-client-id are required",
    ];
    assert_findings(manifest, &expected.map(|text| (Blocker, text))).await;
}

#[tokio::test]
async fn a_dangling_link_and_a_broken_later_document_are_blockers() {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("missing", dir.path().join("a.yaml")).unwrap();
    std::fs::write(dir.path().join("b.yaml"), format!("{}\n---\nspec: [", pod(&["etcd"]))).unwrap();

    let report = report_of(dir.path()).await.unwrap();

    assert_eq!(report.servers.len(), 1);
    assert_eq!(report.blockers(), 2, "{report}");
}

#[tokio::test]
async fn a_file_of_flags_belongs_to_the_server_that_it_is_named_after() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("etcd"), "--data-dir=a\n--snapshot-count=9\n").unwrap();

    let report = report_of(&dir.path().join("etcd")).await.unwrap();

    assert_eq!(report.servers[0].program, "etcd");
    assert_eq!(report.blockers(), 0, "{report}");
}

#[tokio::test]
async fn the_defaults_of_etcd_differ_unless_a_flag_or_variable_is_set() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (line, expected) in [("etcd --name=a", 2), ("ETCD_DATA_DIR=a etcd --quota-backend-bytes=4000000000", 0)] {
        std::fs::write(file.path(), line).unwrap();
        let report = report_of(file.path()).await.unwrap().to_string();
        assert_eq!(report.matches("a default differs").count(), expected, "{report}");
    }
}
