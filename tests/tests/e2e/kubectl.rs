//! A typical kubectl session against `kuorum dev`, run with the newest installed kubectl and with Debian's, which is
//! years older than the server.

use std::io::Read;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::{lock_machine, paths, transcript, wait};

/// The first minor version of kubectl with `--subresource`.
const SUBRESOURCE_FLAG_SINCE: u32 = 24;

/// The first minor version of kubectl that describes CronJobs and autoscalers through API versions that are still
/// served.
const BATCH_V1_SINCE: u32 = 23;

const MANIFESTS: [&str; 3] = ["platform.yaml", "web-app.yaml", "data.yaml"];

/// A non-loopback address, because the `kubernetes` Service's endpoints exclude loopback.
const FLAGS: [&str; 1] = ["--advertise-address=192.0.2.10"];

fn manifest(name: &str) -> String {
    paths::repository().join("tests/manifests").join(name).display().to_string()
}

#[test]
fn session_with_the_newest_kubectl() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start(&FLAGS)?;
    run_session(server, |server| Kubectl::newest(&server.kubeconfig()))
}

#[test]
fn session_with_debians_kubectl() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start(&FLAGS)?;
    if Kubectl::oldest(&server.kubeconfig()).is_none() {
        println!("SKIPPED: Debian's kubernetes-client is not in {}", paths::tools().display());
        return Ok(());
    }
    run_session(server, |server| Kubectl::oldest(&server.kubeconfig()).context("Debian's kubectl"))
}

/// Compares kubectl's exact output for the applied manifests with `tests/transcripts`.
#[test]
fn output_matches_the_transcripts() -> Result<()> {
    let _machine = lock_machine();
    let mut server = Dev::start(&[&FLAGS[..], &["--emulated-version=1.36"]].concat())?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    if k.version != transcript::WRITTEN_WITH {
        println!("SKIPPED: other versions of kubectl have different output");
        return Ok(());
    }

    for file in MANIFESTS.map(manifest) {
        k.run(&["apply", "-f", &file])?;
    }

    let directory = paths::repository().join("tests/transcripts");
    let mut files: Vec<_> = std::fs::read_dir(&directory)?
        .map(|entry| entry.map(|e| e.path()))
        .collect::<Result<_, _>>()?;
    files.sort();
    ensure!(!files.is_empty(), "no transcripts in {}", directory.display());

    let failures: Vec<String> = files
        .iter()
        .filter_map(|file| transcript::replay(&k, file).err())
        .map(|error| format!("{error:#}"))
        .collect();
    server.check_alive()?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// One step of the session. It builds on the objects from earlier steps.
type SessionStep = fn(&Kubectl) -> Result<()>;

fn run_session(mut server: Dev, choose: impl Fn(&Dev) -> Result<Kubectl>) -> Result<()> {
    let k = choose(&server)?;
    let steps: [(&str, SessionStep); 14] = [
        ("discovery", discovery),
        ("apply", apply),
        ("read", read),
        ("server-side apply", server_side_apply),
        ("edit", edit),
        ("pods", pods),
        ("scale and roll out", scale_and_roll_out),
        ("watch and wait", watch_and_wait),
        ("pages and selectors", pages_and_selectors),
        ("explain", explain),
        ("custom resources", custom_resources),
        ("proxy", proxy),
        ("errors", errors),
        ("delete", delete),
    ];

    // Report all failing steps, not only the first.
    let mut failures = Vec::new();
    for (name, step) in steps {
        match step(&k) {
            Ok(()) => println!("  {name}: ok"),
            Err(error) => {
                println!("  {name}: FAILED: {error:#}");
                failures.push(name);
            }
        }
        server.check_alive()?;
    }

    ensure!(failures.is_empty(), "kubectl {}.{}: {}", k.version.0, k.version.1, failures.join(", "));
    Ok(())
}

fn discovery(k: &Kubectl) -> Result<()> {
    let version = k.json(&["version"])?;
    ensure!(
        version["serverVersion"]["minor"]
            .as_str()
            .is_some_and(|minor| minor.starts_with("38")),
        "{version}"
    );

    let resources = k.run(&["api-resources"])?;
    for name in ["pods", "deployments", "horizontalpodautoscalers", "priorityclasses", "csidrivers", "leases"] {
        ensure!(resources.contains(name), "{name} is not in {resources}");
    }

    ensure!(
        resources
            .lines()
            .any(|line| line.starts_with("configmaps") && line.contains("cm")),
        "{resources}"
    );

    let names = k.run(&["api-resources", "--namespaced=false", "-o", "name"])?;
    ensure!(names.lines().any(|line| line == "clusterroles.rbac.authorization.k8s.io"), "{names}");
    ensure!(!names.lines().any(|line| line == "pods"), "{names}");
    let versions = k.run(&["api-versions"])?;
    for version in ["v1", "apps/v1", "autoscaling/v2", "batch/v1", "rbac.authorization.k8s.io/v1"] {
        ensure!(versions.lines().any(|line| line == version), "{version} is not in {versions}");
    }

    ensure!(k.run(&["get", "--raw", "/"])?.contains("/api/v1"));
    ensure!(k.run(&["get", "--raw", "/readyz"])? == "ok");
    ensure!(k.run(&["get", "--raw", "/readyz?verbose"])?.contains("[+]ping ok"));
    let namespaces = k.run(&["get", "ns", "-o", "name"])?;
    for name in ["default", "kube-system", "kube-public", "kube-node-lease"] {
        ensure!(namespaces.contains(&format!("namespace/{name}")), "{namespaces}");
    }

    ensure!(k.run(&["get", "svc", "kubernetes"])?.contains("ClusterIP"));
    ensure!(k.run(&["get", "endpointslices", "kubernetes"])?.contains("IPv4"));
    k.run(&["cluster-info"]).map(drop)
}

fn apply(k: &Kubectl) -> Result<()> {
    let files = MANIFESTS.map(manifest);
    for file in &files {
        let output = k.run(&["apply", "-f", file])?;
        ensure!(output.lines().all(|line| line.ends_with("created")), "{file}: {output}");
    }

    for file in &files {
        // kubectl sends a patch for every list that has defaults. No such patch may change anything, not even the
        // resourceVersion.
        let versions = "jsonpath={range .items[*]}{.kind}/{.metadata.name} {.metadata.resourceVersion}{\"\\n\"}{end}";
        let before = k.run(&["get", "-f", file, "-o", versions])?;
        k.run(&["apply", "-f", file])?;

        let after = k.run(&["get", "-f", file, "-o", versions])?;
        let changed: Vec<_> = before.lines().zip(after.lines()).filter(|(old, new)| old != new).collect();
        ensure!(changed.is_empty() && !before.is_empty(), "{file}, applied again: {changed:?}");
        let Outcome { code, stdout: difference, stderr: output } = k.try_run(&["diff", "-f", file])?;
        ensure!(code == 0, "{file} differs after it was applied: {difference}{output}");
    }

    let service = k.json(&["get", "-n", "shop", "svc", "web"])?;
    ensure!(service["spec"]["clusterIP"].as_str().is_some_and(|ip| ip.starts_with("10.")), "{service}");
    let ports = k.json(&["get", "-n", "shop", "svc", "web-public"])?;
    ensure!(
        ports["spec"]["ports"][0]["nodePort"]
            .as_u64()
            .is_some_and(|port| port >= 30_000),
        "{ports}"
    );

    let secret = k.json(&["get", "-n", "shop", "secret", "web-tls"])?;
    ensure!(secret["data"]["password"] == "Y29ycmVjdCBob3JzZSBiYXR0ZXJ5IHN0YXBsZQ==", "stringData becomes data");
    Ok(())
}

fn read(k: &Kubectl) -> Result<()> {
    let table = k.run(&["get", "-n", "shop", "deploy", "web"])?;
    let mut lines = table.lines();
    let header: Vec<&str> = lines.next().unwrap_or_default().split_whitespace().collect();
    ensure!(header == ["NAME", "READY", "UP-TO-DATE", "AVAILABLE", "AGE"], "{table}");
    ensure!(lines.next().unwrap_or_default().split_whitespace().nth(1) == Some("0/3"), "{table}");

    let wide = k.run(&["get", "-n", "shop", "deploy", "web", "-o", "wide"])?;
    ensure!(wide.contains("nginx,exporter") && wide.contains("app=web"), "{wide}");
    ensure!(
        k.run(&["get", "-n", "shop", "deploy", "web", "-o", "yaml"])?
            .contains("kind: Deployment")
    );
    ensure!(k.run(&["get", "-n", "shop", "deploy", "web", "-o", "name"])?.trim() == "deployment.apps/web");

    let image = "jsonpath={.spec.template.spec.containers[0].image}";
    ensure!(k.run(&["get", "-n", "shop", "deploy", "web", "-o", image])? == "nginx:1.27");
    let template = "go-template={{.spec.replicas}}";
    ensure!(k.run(&["get", "-n", "shop", "deploy", "web", "-o", template])? == "3");

    let columns = "custom-columns=NAME:.metadata.name,REPLICAS:.spec.replicas";
    ensure!(k.run(&["get", "-n", "shop", "deploy", "-o", columns])?.contains("REPLICAS"));
    ensure!(k.run(&["get", "all", "-n", "shop"])?.contains("deployment.apps/web"));
    ensure!(
        k.run(&["get", "cm,secret,ing,hpa,pdb,netpol", "-n", "shop"])?
            .contains("shop.example.com")
    );
    ensure!(k.run(&["get", "pods", "-A"])?.contains("shell"));

    let labels = k.run(&["get", "pods", "-A", "--show-labels", "--sort-by=.metadata.name"])?;
    ensure!(labels.contains("purpose=debugging"), "{labels}");
    for (namespace, object) in [
        ("shop", "deploy/web"),
        ("shop", "svc/web"),
        ("shop", "ing/web"),
        ("shop", "cm/web-config"),
        ("shop", "secret/web-tls"),
        ("shop", "networkpolicy/web"),
        ("shop", "hpa/web"),
        ("data", "sts/postgres"),
        ("data", "cronjob/backup"),
        ("data", "pvc/backup"),
        ("data", "pod/shell"),
    ] {
        // An old kubectl requests beta versions of these two kinds, which current servers no longer serve.
        if k.version.1 < BATCH_V1_SINCE && (object.starts_with("hpa") || object.starts_with("cronjob")) {
            continue;
        }
        let output = k.run(&["describe", "-n", namespace, object])?;
        ensure!(output.contains("Name:"), "{object}: {output}");
    }

    ensure!(
        k.run(&["describe", "node", "worker-0"])?
            .contains("topology.kubernetes.io/zone=a")
    );
    Ok(())
}

/// Field managers, conflicts, and the migration from client-side to server-side apply.
fn server_side_apply(k: &Kubectl) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = |name: &str, replicas: u32, image: &str| -> Result<String> {
        let path = directory.path().join(name);
        let manifest = format!(
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: owned, namespace: default, labels: {{app: owned}}}}\n\
             spec:\n  replicas: {replicas}\n  selector: {{matchLabels: {{app: owned}}}}\n  template:\n    \
             metadata: {{labels: {{app: owned}}}}\n    spec:\n      containers:\n      - {{name: web, image: '{image}'}}\n"
        );
        std::fs::write(&path, manifest)?;
        Ok(path.display().to_string())
    };
    let one = file("one.yaml", 1, "example.com/web:1")?;
    let two = file("two.yaml", 2, "example.com/web:2")?;

    // Fields from client-side apply migrate to kubectl's server-side manager without a conflict.
    k.run(&["apply", "-f", &one])?;
    let output = k.run(&["apply", "--server-side", "-f", &two])?;
    ensure!(output.contains("serverside-applied"), "{output}");

    // kubectl before 1.21 has no such flag and always prints managedFields.
    let owned = k
        .json(&["get", "deploy", "owned", "--show-managed-fields"])
        .or_else(|_| k.json(&["get", "deploy", "owned"]))?;
    let owners = owned["metadata"]["managedFields"].as_array().context("managedFields")?;
    ensure!(owned["spec"]["replicas"] == 2, "{owned}");
    ensure!(owners.iter().any(|o| o["manager"] == "kubectl" && o["operation"] == "Apply"), "{owners:?}");

    let version = |k: &Kubectl| k.run(&["get", "deploy", "owned", "-o", "jsonpath={.metadata.resourceVersion}"]);
    let before = version(k)?;
    k.run(&["apply", "--server-side", "-f", &two])?;
    ensure!(version(k)? == before, "a repeated apply must change nothing");
    let Outcome { code, stdout: difference, stderr: output } = k.try_run(&["diff", "--server-side", "-f", &two])?;
    ensure!(code == 0, "{difference}{output}");
    let Outcome { code, stdout: difference, .. } = k.try_run(&["diff", "--server-side", "-f", &one])?;
    ensure!(code == 1 && difference.contains("example.com/web:1"), "{code}: {difference}");

    // After another manager scales the Deployment, apply conflicts until it is forced.
    k.run(&["scale", "deploy", "owned", "--replicas=5"])?;
    let error = k.fails(&["apply", "--server-side", "-f", &two])?;
    ensure!(error.contains("Apply failed with 1 conflict"), "{error}");
    ensure!(error.contains(r#"with subresource "scale" using apps/v1: .spec.replicas"#), "{error}");
    k.run(&["apply", "--server-side", "--force-conflicts", "-f", &two])?;
    let owned = k.json(&["get", "deploy", "owned"])?;
    ensure!(owned["spec"]["replicas"] == 2, "{owned}");

    let Outcome { code: flag_status, .. } = k.try_run(&["get", "deploy", "owned", "--show-managed-fields"])?;
    ensure!(
        flag_status != 0 || owned["metadata"].get("managedFields").is_none(),
        "kubectl prints managedFields only on request"
    );
    k.run(&["apply", "--server-side", "--field-manager=other", "--dry-run=server", "-f", &two])?;
    k.run(&["delete", "deploy", "owned"]).map(drop)
}

fn edit(k: &Kubectl) -> Result<()> {
    let n = ["-n", "shop"];
    let run = |arguments: &[&str]| k.run(&[&n[..], arguments].concat());
    ensure!(run(&["create", "configmap", "notes", "--from-literal=a=1"])?.contains("configmap/notes created"));
    run(&["label", "cm", "notes", "stage=draft"])?;
    run(&["label", "cm", "notes", "stage=final", "--overwrite"])?;
    run(&["annotate", "cm", "notes", "example.com/owner=jane"])?;
    run(&["patch", "cm", "notes", "--type=merge", "-p", r#"{"data":{"b":"2"}}"#])?;
    run(&["patch", "cm", "notes", "--type=json", "-p", r#"[{"op":"remove","path":"/data/a"}]"#])?;

    let notes = k.json(&["-n", "shop", "get", "cm", "notes"])?;
    ensure!(notes["data"] == serde_json::json!({"b": "2"}), "{notes}");
    ensure!(notes["metadata"]["labels"]["stage"] == "final", "{notes}");

    // Containers are merged by name: the exporter stays.
    let strategic = r#"{"spec":{"template":{"spec":{"containers":[{"name":"nginx","image":"nginx:1.28"}]}}}}"#;
    run(&["patch", "deploy", "web", "-p", strategic])?;
    let web = k.json(&["-n", "shop", "get", "deploy", "web"])?;
    let containers = &web["spec"]["template"]["spec"]["containers"];
    ensure!(containers[0]["image"] == "nginx:1.28" && containers[1]["name"] == "exporter", "{containers}");
    ensure!(web["metadata"]["generation"].as_u64() > Some(1), "{}", web["metadata"]);

    // `kubectl edit` with an editor that changes one word.
    let mut edit = k.command(&["-n", "shop", "edit", "cm", "notes"]);
    let edited = edit.env("KUBE_EDITOR", "sed -i s/jane/joe/").output()?;
    ensure!(edited.status.success(), "{}", String::from_utf8_lossy(&edited.stderr));
    ensure!(run(&["get", "cm", "notes", "-o", "yaml"])?.contains("joe"));

    // A replace with a stale resourceVersion is rejected.
    let path = std::env::temp_dir().join(format!("kuorum-notes-{}.json", std::process::id()));
    std::fs::write(&path, notes.to_string())?;
    let error = k.fails(&["-n", "shop", "replace", "-f", &path.display().to_string()]);
    std::fs::remove_file(&path)?;
    ensure!(error?.contains("the object has been modified"));
    run(&["delete", "cm", "notes"]).map(drop)
}

fn pods(k: &Kubectl) -> Result<()> {
    k.run(&["run", "one", "--image=busybox", "--restart=Never", "--labels=x=y"])?;
    let pod = k.json(&["get", "pod", "one"])?;
    ensure!(pod["status"]["phase"] == "Pending" && pod["status"]["qosClass"] == "BestEffort", "{}", pod["status"]);
    ensure!(pod["spec"]["containers"][0]["imagePullPolicy"] == "Always", "{}", pod["spec"]);

    // The pod has no node, so the server must respond promptly without contacting a kubelet.
    let Outcome { stderr: output, .. } = k.try_run(&["logs", "one"])?;
    ensure!(!output.contains("Internal") && !output.contains("panic"), "{output}");
    if k.version.1 >= SUBRESOURCE_FLAG_SINCE {
        let status = r#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
        k.run(&["patch", "pod", "one", "--subresource=status", "--type=strategic", "-p", status])?;
        k.run(&["wait", "--for=condition=Ready", "pod/one", "--timeout=10s"])?;
    }

    k.run(&["expose", "pod", "one", "--port=80", "--name=one-svc"])?;
    k.run(&["delete", "pod", "one", "--force", "--grace-period=0"])?;
    ensure!(k.fails(&["get", "pod", "one"])?.contains("NotFound"));
    k.run(&["delete", "svc", "one-svc"]).map(drop)
}

fn scale_and_roll_out(k: &Kubectl) -> Result<()> {
    k.run(&["-n", "shop", "scale", "deploy/web", "--replicas=5"])?;
    ensure!(k.run(&["-n", "shop", "get", "deploy", "web", "-o", "jsonpath={.spec.replicas}"])? == "5");
    let error = k.fails(&["-n", "shop", "scale", "deploy/web", "--current-replicas=3", "--replicas=1"])?;
    ensure!(error.contains("xpected"), "{error}");
    k.run(&["-n", "shop", "set", "image", "deploy/web", "nginx=nginx:1.29"])?;
    k.run(&["-n", "shop", "set", "env", "deploy/web", "COLOR=blue"])?;
    k.run(&["-n", "shop", "rollout", "restart", "deploy/web"])?;

    let web = k.json(&["-n", "shop", "get", "deploy", "web"])?;
    let template = &web["spec"]["template"];
    ensure!(template["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"].is_string(), "{template}");

    // No Deployment controller is running, so create the rollout history (an owned ReplicaSet) manually.
    let history = serde_json::json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {
            "name": "web-1", "namespace": "shop", "labels": {"app": "web", "tier": "frontend"},
            "annotations": {"deployment.kubernetes.io/revision": "1", "kubernetes.io/change-cause": "first"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true,
                                 "uid": web["metadata"]["uid"]}],
        },
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": template},
    });
    let path = std::env::temp_dir().join(format!("kuorum-history-{}.json", std::process::id()));
    std::fs::write(&path, history.to_string())?;

    let created = k.run(&["create", "-f", &path.display().to_string()]);
    std::fs::remove_file(&path)?;
    created?;
    let output = k.run(&["-n", "shop", "rollout", "history", "deploy/web"])?;
    ensure!(output.contains("REVISION") && output.contains("first"), "{output}");
    k.run(&["-n", "shop", "autoscale", "deploy", "web", "--name=second", "--min=1", "--max=3"])
        .map(drop)
}

fn watch_and_wait(k: &Kubectl) -> Result<()> {
    let log = std::env::temp_dir().join(format!("kuorum-watch-{}.log", std::process::id()));
    k.run(&["create", "cm", "seen-0"])?;
    let watch = k.spawn(&["get", "cm", "-w", "-o", "name"], &log)?;
    wait::until("the first object of the watch", || Ok(watch.output().contains("configmap/seen-0").then_some(())))?;
    for i in 1..=3 {
        k.run(&["create", "cm", &format!("seen-{i}")])?;
        wait::until(format!("event {i} of the watch"), || {
            Ok(watch.output().contains(&format!("configmap/seen-{i}")).then_some(()))
        })?;
    }

    drop(watch);
    std::fs::remove_file(&log)?;

    // `kubectl wait --for=delete` must end once the object is deleted.
    let mut waiting = k.spawn(&["wait", "--for=delete", "cm/seen-1", "--timeout=30s"], &log)?;
    k.run(&["delete", "cm", "seen-0", "seen-1", "seen-2", "seen-3"])?;
    wait::until("the end of kubectl wait", || waiting.poll_exit())?;

    let output = waiting.output();
    // If kubectl starts after the deletion, some versions report an error and others print nothing.
    let reported = ["condition met", "NotFound", "no matching resources"]
        .iter()
        .any(|end| output.contains(end));
    ensure!(reported || output.trim().is_empty(), "{output}");
    drop(waiting);
    std::fs::remove_file(&log).map_err(Into::into)
}

fn pages_and_selectors(k: &Kubectl) -> Result<()> {
    let unpaged = k.run(&["get", "cm,svc,sa", "-A", "-o", "name"])?;
    ensure!(k.run(&["get", "cm,svc,sa", "-A", "-o", "name", "--chunk-size=1"])? == unpaged);
    ensure!(k.run(&["get", "pods", "-A", "-l", "purpose=debugging", "-o", "name"])?.trim() == "pod/shell");
    ensure!(
        k.run(&["get", "pods", "-A", "-l", "purpose notin (debugging)", "-o", "name"])?
            .trim()
            .is_empty()
    );

    let field = "--field-selector=metadata.name=shell,status.phase=Pending";
    ensure!(k.run(&["get", "pods", "-A", field, "-o", "name"])?.trim() == "pod/shell");
    ensure!(
        k.fails(&["get", "cm", "--field-selector=data.x=1"])?
            .contains("not a known field selector")
    );
    Ok(())
}

fn explain(k: &Kubectl) -> Result<()> {
    let output = k.run(&["explain", "pod.spec.containers"])?;
    ensure!(output.contains("imagePullPolicy") && output.contains("Image pull policy."), "{output}");
    let output = k.run(&["explain", "deployments.spec.strategy", "--recursive"])?;
    ensure!(output.contains("maxSurge"), "{output}");
    k.run(&["explain", "hpa"]).map(drop)
}

/// Installs CRDs and uses their custom resources.
fn custom_resources(k: &Kubectl) -> Result<()> {
    let file = manifest("custom-resources.yaml");
    k.apply_crds(&["-f", &file])?;
    k.run(&["wait", "--for=condition=established", "--timeout=30s", "-f", &file])?;

    let certificate = |spec: &str| {
        let head = "apiVersion: pki.example.com/v1\nkind: Certificate\nmetadata: {name: web, namespace: default}";
        format!("{head}\nspec: {{secretName: web-tls, issuerRef: {{name: ca}}{spec}}}\n")
    };
    let path = std::env::temp_dir().join(format!("kuorum-certificate-{}.yaml", std::process::id()));
    let path_arg = path.display().to_string();
    std::fs::write(&path, certificate(", dnsNames: [a.example.com]"))?;
    ensure!(k.run(&["apply", "-f", &path_arg])?.trim() == "certificate.pki.example.com/web created");
    ensure!(k.run(&["apply", "-f", &path_arg])?.trim() == "certificate.pki.example.com/web unchanged");
    std::fs::write(&path, certificate(", dnsNames: [b.example.com]"))?;
    ensure!(k.run(&["apply", "-f", &path_arg])?.trim() == "certificate.pki.example.com/web configured");
    std::fs::remove_file(&path)?;

    let created = k.json(&["get", "cert", "web"])?;
    let spec = &created["spec"];
    ensure!(spec["privateKey"]["algorithm"] == "RSA" && spec["dnsNames"][0] == "b.example.com", "{created}");

    let table = k.run(&["get", "certs", "-o", "wide"])?;
    let header: Vec<&str> = table.lines().next().unwrap_or_default().split_whitespace().collect();
    ensure!(header == ["NAME", "READY", "SECRET", "ISSUER", "AGE"], "{table}");
    ensure!(
        k.run(&["get", "pki", "-o", "name"])?
            .contains("certificate.pki.example.com/web")
    );
    ensure!(
        k.run(&["get", "cert", "--field-selector=spec.secretName=none", "-o", "name"])?
            .trim()
            .is_empty()
    );

    let output = k.run(&["explain", "certificate.spec"])?;
    ensure!(output.contains("dnsNames") && output.contains("The Secret that the certificate is kept in."), "{output}");
    ensure!(k.run(&["describe", "cert", "web"])?.contains("Secret Name:"));

    let patch = |spec: &str| k.fails(&["patch", "cert", "web", "--type=merge", "-p", spec]);
    let output = patch(r#"{"spec":{"renewBefore":"9999h"}}"#)?;
    ensure!(output.contains("must be renewed before it expires"), "{output}");
    ensure!(patch(r#"{"spec":{"secretName":"x"}}"#)?.contains("the Secret cannot be changed"));
    ensure!(patch(r#"{"spec":{"usages":["none"]}}"#)?.contains("Unsupported value"));

    let monitor = "apiVersion: watch.example.com/v1beta1\nkind: Monitor\nmetadata: {name: web}\nspec: {endpoints: [{port: http}]}";
    std::fs::write(&path, monitor)?;
    k.run(&["create", "-f", &path_arg])?;
    std::fs::remove_file(&path)?;
    k.run(&["scale", "monitor", "web", "--replicas=3"])?;
    ensure!(k.run(&["get", "monitor", "web", "-o", "jsonpath={.spec.replicas}"])? == "3");
    k.run(&["delete", "-f", &file, "--timeout=60s"])?;

    // kubectl's discovery cache may still list the kind.
    let gone = k.fails(&["get", "cert"])?;
    ensure!(gone.contains("doesn't have a resource type") || gone.contains("404 page not found"), "{gone}");
    Ok(())
}

fn proxy(k: &Kubectl) -> Result<()> {
    let log = std::env::temp_dir().join(format!("kuorum-proxy-{}.log", std::process::id()));
    let proxy = k.spawn(&["proxy", "--port=0"], &log)?;
    let address = wait::until("kubectl proxy", || {
        Ok(proxy
            .output()
            .lines()
            .find_map(|line| line.strip_prefix("Starting to serve on ").map(str::to_owned)))
    })?;
    let mut curl = Command::new("curl");
    curl.args(["-sf", "-m", "10", &format!("http://{address}/api/v1/namespaces/default")]);

    let response = curl.output()?;
    std::fs::remove_file(&log)?;
    let response: serde_json::Value = serde_json::from_slice(&response.stdout).context("through kubectl proxy")?;
    ensure!(response["kind"] == "Namespace", "{response}");
    Ok(())
}

fn errors(k: &Kubectl) -> Result<()> {
    ensure!(
        k.fails(&["get", "pod", "no-such-pod"])?
            .contains(r#"pods "no-such-pod" not found"#)
    );
    ensure!(k.fails(&["get", "nonsense"])?.contains("doesn't have a resource type"));
    ensure!(k.fails(&["create", "ns", "default"])?.contains("AlreadyExists"));
    ensure!(
        k.fails(&["-n", "nowhere", "create", "cm", "x"])?
            .contains(r#"namespaces "nowhere" not found"#)
    );
    ensure!(k.fails(&["create", "cm", "Not_A_Name"])?.contains("RFC 1123"));

    let output = create_from_stdin(k, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndatas: {a: b}\n")?;
    ensure!(output.contains("datas"), "an unknown field is rejected: {output}");
    let output = create_from_stdin(k, "apiVersion: v1\nkind: Service\nmetadata: {name: x}\nspec: {type: Nonsense}\n")?;
    ensure!(output.contains("Nonsense"), "{output}");
    Ok(())
}

/// Returns the stderr of a `kubectl create -f -` that must fail.
fn create_from_stdin(k: &Kubectl, text: &str) -> Result<String> {
    use std::io::Write;
    use std::process::Stdio;

    let mut create = k.command(&["create", "-f", "-"]);
    let mut child = create
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    child.stdin.take().context("stdin")?.write_all(text.as_bytes())?;

    let mut output = String::new();
    child.stderr.take().context("stderr")?.read_to_string(&mut output)?;
    let status = child.wait()?;
    ensure!(!status.success(), "created: {text}");
    Ok(output)
}

fn delete(k: &Kubectl) -> Result<()> {
    k.run(&["-n", "data", "delete", "sts", "postgres", "--cascade=orphan", "--timeout=60s"])?;
    ensure!(k.fails(&["-n", "data", "get", "sts", "postgres"])?.contains("NotFound"));
    k.run(&["delete", "-f", &manifest("platform.yaml"), "--timeout=60s"])?;

    // Deleting a namespace deletes its contents.
    k.run(&["delete", "ns", "shop", "data", "--timeout=60s"])?;
    ensure!(k.fails(&["get", "ns", "shop"])?.contains("NotFound"));
    ensure!(
        k.run(&["get", "deploy,svc,cm,secret", "-n", "shop", "-o", "name"])?
            .trim()
            .is_empty()
    );

    let error = k.fails(&["delete", "ns", "default"])?;
    ensure!(error.contains("forbidden"), "{error}");
    Ok(())
}
