//! The lifecycle of `kuorum dev`: its files, restarts and startup errors.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use kuorum_tests::dev::{self, Dev};
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::{Process, create_log};
use kuorum_tests::{lock_machine, paths, script, wait};

/// The limit from exec to the ready message with existing data, including a margin for a busy machine.
const WARM_START_MAX: Duration = Duration::from_secs(5);

#[test]
fn data_survives_restarts() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    println!("first start: {} ms", server.startup_time.as_millis());
    let mode = std::fs::metadata(server.kubeconfig())?.permissions().mode() & 0o777;
    ensure!(mode == 0o600, "the kubeconfig is readable by others: {mode:o}");

    let output = server.output();
    for line in ["endpoint:", "kubeconfig:", "kubectl --kubeconfig"] {
        ensure!(output.contains(line), "{line} is not in {output}");
    }

    let k = Kubectl::newest(&server.kubeconfig())?;
    k.run(&["create", "cm", "kept", "--from-literal=a=1"])?;
    let uid = k.run(&["get", "cm", "kept", "-o", "jsonpath={.metadata.uid}"])?;

    let server = server.restart()?;
    println!("warm start: {} ms", server.startup_time.as_millis());
    ensure!(!server.output().contains("lost the"), "unexpected warning during shutdown: {}", server.output());
    ensure!(server.startup_time < WARM_START_MAX, "a warm start took {:?}", server.startup_time);
    let k = k.with_kubeconfig(&server.kubeconfig());
    ensure!(k.run(&["get", "cm", "kept", "-o", "jsonpath={.metadata.uid}"])? == uid, "the object must survive SIGTERM");

    let server = server.crash_and_restart()?;
    let k = k.with_kubeconfig(&server.kubeconfig());
    ensure!(k.run(&["get", "cm", "kept", "-o", "jsonpath={.metadata.uid}"])? == uid, "the object must survive SIGKILL");
    ensure!(server.stop()?.success(), "the exit code after SIGTERM must be 0");
    Ok(())
}

#[test]
fn a_watch_resumes_after_a_restart_unless_it_has_seen_writes_that_a_rollback_lost() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start(&["--controllers="])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let create = |name| k.run(&["create", "cm", name, "-o", "jsonpath={.metadata.resourceVersion}"]);
    let kept = create("kept")?;

    let copy = server.data_dir().with_extension("copy");
    let server =
        server.restart_after(|data| script::run("cp", Command::new("cp").arg("-a").arg(data).arg(&copy)).map(drop))?;
    let lost = create("lost")?;
    let _server = server.restart_after(|data| {
        std::fs::remove_dir_all(data)?;
        Ok(std::fs::rename(&copy, data)?)
    })?;
    create("new")?;

    for (after, expected) in [(kept, r#""name":"new""#), (lost, r#""code":410"#)] {
        let path = format!("/api/v1/namespaces/default/configmaps?watch=true&resourceVersion={after}");
        let watch = k.spawn(&["get", "--raw", &path], &copy.with_extension(after))?;
        wait::until(format!("{expected} in the watch"), || Ok(watch.output().contains(expected).then_some(())))?;
    }
    Ok(())
}

#[test]
fn audit_logs_are_kept_as_long_as_the_stored_release_keeps_them() -> Result<()> {
    let _machine = lock_machine();
    let dir = tempfile::tempdir()?;
    let [policy, log, ancient] =
        ["policy.yaml", "audit.log", "audit-2001-01-01T00-00-00.000.log"].map(|name| dir.path().join(name));
    std::fs::write(&policy, "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}")?;
    std::fs::write(&ancient, "")?;
    let policy = format!("--audit-policy-file={}", policy.display());
    let log = format!("--audit-log-path={}", log.display());

    let server = Dev::start(&[&policy, &log, "--emulated-version=1.35"])?;
    let server = server.restart_with(&[&policy, &log])?;
    let server = server.restart_with(&["--emulated-version=1.36"])?;
    ensure!(ancient.exists(), "Kubernetes 1.35 keeps all logs");

    let _server = server.restart_with(&[&policy, &log])?;
    wait::until("the deletion of the old log", || Ok((!ancient.exists()).then_some(())))
}

#[test]
fn the_log_level_follows_debug_flags_v() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let body = server.data_dir().join("verbosity");
    for (verbosity, expected_lines) in [("2", 0), ("4", 1), ("0", 1)] {
        std::fs::write(&body, verbosity)?;
        k.run(&["replace", "--raw", "/debug/flags/v", "-f", &body.to_string_lossy()])?;
        k.fails(&["patch", "namespace", "default", "--type=json", "-p", r#"[{"op": "remove", "path": "/nothing"}]"#])?;
        let output = server.output();
        ensure!(output.matches("patch does not apply").count() == expected_lines, "after {verbosity}: {output}");
    }

    ensure!(server.output().contains("request{audit_id="), "the lines of a request must carry its audit ID");
    ensure!(k.run(&["get", "--raw", "/flagz"])?.contains("\nlog-level=warn\n"), "/flagz must show --log-level");
    Ok(())
}

/// Runs a `kuorum dev` that must fail to start. Checks that it prints a single line, and returns that line.
fn startup_error(data_dir: &std::path::Path, flags: &[String]) -> Result<String> {
    let logs = tempfile::tempdir()?;
    let log = create_log(logs.path(), "startup")?;
    let mut process = Process::start("kuorum dev", dev::command(data_dir, flags), &log)?;
    let status = process.wait()?;
    let text = process.output();
    ensure!(!status.success(), "startup should have failed: {text}");

    let lines: Vec<&str> = text.lines().collect();
    ensure!(lines.len() == 1, "more than a line: {text}");
    println!("{}", lines[0]);
    Ok(lines[0].to_owned())
}

#[test]
fn closed_stdout_prints_no_error() -> Result<()> {
    let mut command = Command::new(paths::kuorum());
    let mut process = command
        .args(["completion", "bash"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    drop(process.stdout.take());

    let text = process.wait_with_output()?.stderr;
    ensure!(text.is_empty(), "{}", String::from_utf8_lossy(&text));
    Ok(())
}

#[test]
fn startup_errors_are_one_line() -> Result<()> {
    let _machine = lock_machine();
    let server = Dev::start::<&str>(&[])?;
    let other = tempfile::tempdir()?;

    let text = startup_error(&server.data_dir(), &[])?;
    ensure!(text.contains("in use"), "a directory in use: {text}");

    let port = server.endpoint().rsplit(':').next().unwrap_or_default();
    let text = startup_error(&other.path().join("data"), &[format!("--secure-port={port}")])?;
    ensure!(text.contains("in use") && text.contains(port), "a port in use: {text}");

    // Make a copy to corrupt. Its databases are inconsistent because the server is running, but startup fails before
    // opening them.
    let corrupted = other.path().join("corrupted");
    let copied = Command::new("cp").arg("-a").arg(server.data_dir()).arg(&corrupted).status()?;
    ensure!(copied.success());
    std::fs::write(corrupted.join("store/FORMAT"), "kuorum-storage 99\n")?;

    let text = startup_error(&corrupted, &[])?;
    ensure!(text.contains("newer"), "a newer format: {text}");
    std::fs::write(corrupted.join("store/FORMAT"), "garbage")?;
    let text = startup_error(&corrupted, &[])?;
    ensure!(text.contains("corrupt"), "a corrupt directory: {text}");
    Ok(())
}
