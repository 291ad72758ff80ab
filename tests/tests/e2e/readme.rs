//! Runs the first commands of the README and the manual, on their ports, in a network namespace. `compose.rs` runs
//! those that need Docker.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, bail, ensure};
use kuorum_tests::process::Process;
use kuorum_tests::readme::{Terminal, steps};
use kuorum_tests::{isolated, paths, runbook, wait};

/// Starts a command that does not end by itself, and waits until it has printed `text`.
fn start(terminal: &Terminal, name: &str, line: &str, text: &str) -> Result<Process> {
    let mut process = Process::start(name, terminal.command(&format!("exec {line}")), &terminal.dir().join(name))?;
    wait::until(format!("{text:?} from {line}"), || {
        process.check_alive()?;
        Ok(process.output().contains(text).then_some(()))
    })?;
    Ok(process)
}

/// Returns what a `make` command would run once the binary is built. That binary is the one on the terminal's `PATH`.
fn recipe(terminal: &mut Terminal, line: &str) -> Result<String> {
    let command = line.split('#').next().unwrap_or_default();
    let flags = "--dry-run --no-print-directory --old-file=build BIN=kuorum";
    terminal.run(&format!("{command} {flags} --directory '{}'", paths::repository().display()))
}

/// Follows the section "Try it". It does not execute the recipe of `make test`, which is what runs this test.
fn try_it(terminal: &mut Terminal) -> Result<Process> {
    let [make, second_terminal] = steps("Try it")?;
    let [run, test] = make.as_slice() else {
        bail!("expected two commands: {make:?}")
    };

    ensure!(recipe(terminal, test)?.contains("deploy/scripts/test"));
    let server = recipe(terminal, run)?;
    let dev = start(terminal, "dev.log", server.trim_start_matches("exec "), "next:")?;
    terminal.run_all(&second_terminal)?;
    Ok(dev)
}

fn expect_failure(terminal: &mut Terminal, line: &str, reason: &str) -> Result<()> {
    let result = terminal.run(line);
    ensure!(result.as_ref().is_err_and(|error| error.to_string().contains(reason)), "expected {reason:?}: {result:?}");
    Ok(())
}

#[test]
fn undo_works_on_the_development_server() -> Result<()> {
    isolated::run(|| {
        let mut terminal = Terminal::new()?;
        let mut dev = try_it(&mut terminal)?;
        terminal.undo()?;

        let socket = terminal.dir().join("kuorum-data/store.sock");
        ensure!(fs::metadata(&socket)?.permissions().mode() & 0o777 == 0o600);
        ensure!(terminal.run("cd / && kuorum ctl status --cluster")?.contains("leader"), "the kubeconfig leads to it");
        expect_failure(&mut terminal, "kuorum ctl member add b --peer-urls https://127.0.0.1:1", "cannot be changed")?;
        terminal.run("kubectl delete deployment web")?;
        terminal.run("env -u KUBECONFIG kuorum ctl recover deployment/web --yes && kubectl get deployment web")?;

        dev.terminate()?;
        ensure!(!socket.exists());
        expect_failure(&mut terminal, "kuorum ctl usage", "kuorum-data is not running")
    })
}

#[test]
fn undo_works_on_a_standalone_server() -> Result<()> {
    isolated::run(|| {
        let [lines] = runbook::steps("../standalone.md", "# An API server without containers")?;
        let (server, set_up) = lines.split_last().context("no commands")?;
        let mut terminal = Terminal::new()?;
        terminal.run_all(set_up)?;
        let _server = start(&terminal, "standalone.log", server, "front-end is serving")?;
        wait::until("readiness", || Ok(terminal.run("kubectl get --raw /readyz").ok()))?;
        terminal.undo()
    })
}

#[test]
fn undo_works_on_a_cluster_of_processes() -> Result<()> {
    isolated::run(|| {
        let mut terminal = Terminal::new()?;
        terminal.run("export KUBECONFIG=$PWD/kuorum-cluster/kubeconfig")?;
        let result = terminal.run("deploy/local/up").and_then(|_| terminal.undo());
        terminal.run("deploy/local/down")?;
        result
    })
}

#[test]
fn snapshot_file_and_stopped_data_directory_have_the_history() -> Result<()> {
    isolated::run(|| {
        let mut terminal = Terminal::new()?;
        let mut dev = try_it(&mut terminal)?;
        terminal.run("kubectl create configmap kept --from-literal=a=1")?;

        let moment = terminal.run("sleep 0.01; date -u +%FT%T.%3NZ; sleep 0.01")?.trim().to_owned();
        terminal.run(r#"kubectl patch configmap kept -p '{"data": {"a": "2"}}'; kubectl delete configmap kept"#)?;
        terminal.run("kuorum ctl snapshot save saved.db")?;
        expect_failure(&mut terminal, "kuorum ctl history cm/kept --backup kuorum-data", "omit --backup")?;
        dev.terminate()?;
        terminal.run("cp -a kuorum-data stopped")?;

        let _dev = start(&terminal, "again.log", "kuorum dev", "next:")?;
        terminal
            .run("kuorum ctl compact $(kuorum ctl status -w json | grep -oP '\"revision\":\\K\\d+' | head -n 1)")?;
        expect_failure(&mut terminal, "kuorum ctl recover cm/kept --yes", "--backup")?;

        for source in ["saved.db", "stopped", "stopped/store"] {
            ensure!(
                terminal
                    .run(&format!("kuorum ctl history cm/kept --backup {source}"))?
                    .contains("kubectl-patch")
            );
            for (flags, value) in [(String::new(), "2"), (format!("--at {moment}"), "1")] {
                terminal.run(&format!("kuorum ctl recover cm/kept --backup {source} {flags} --yes"))?;
                ensure!(terminal.run("kubectl get cm kept -o jsonpath={.data.a}")? == value);
                terminal.run("kubectl delete cm kept")?;
            }
        }
        Ok(())
    })
}
