//! Runs the README's commands, on its ports, in a network namespace. `compose.rs` runs those that need Docker.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use kuorum_tests::etcd::{self, Etcd};
use kuorum_tests::process::Process;
use kuorum_tests::readme::{Terminal, steps};
use kuorum_tests::{isolated, wait};

use crate::encryption::{KEY_1, write_encryption_config};

/// Starts a command that does not end by itself, and waits until it has printed `text`.
fn start(terminal: &Terminal, name: &str, line: &str, text: &str) -> Result<Process> {
    let mut process = Process::start(name, terminal.command(&format!("exec {line}")), &terminal.dir().join(name))?;
    wait::until(format!("{text:?} from {line}"), || {
        process.check_alive()?;
        Ok(process.output().contains(text).then_some(()))
    })?;
    Ok(process)
}

/// Follows the section "Try it" from its second command. `tests/deployments/test_release.py` runs the first.
fn try_it(terminal: &mut Terminal) -> Result<Process> {
    let [first_terminal, second_terminal] = steps("Try it")?;
    ensure!(first_terminal.len() == 2 && first_terminal[0].contains("/install.sh | sh"));
    let dev = start(terminal, "dev.log", &first_terminal[1], "next:")?;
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
        ensure!(terminal.run("cd / && kuorum ctl status --cluster")?.contains("true"), "the kubeconfig leads to it");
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
        let [lines] = steps("An API server without containers")?;
        let (server, set_up) = lines.split_last().context("no commands")?;
        let mut terminal = Terminal::new()?;
        terminal.run_all(set_up)?;
        let _server = start(&terminal, "standalone.log", server, "front-end is serving")?;
        terminal.run("export KUBECONFIG=admin.kubeconfig")?;
        wait::until("readiness", || Ok(terminal.run("kubectl get --raw /readyz").ok()))?;
        terminal.undo()
    })
}

#[test]
fn undo_works_on_a_cluster_of_processes() -> Result<()> {
    isolated::run(|| {
        let [_, without_docker] = steps("A cluster")?;
        let [_, second_terminal] = steps("Try it")?;
        let down = "deploy/local/down --dir ./kuorum-cluster";
        let mut terminal = Terminal::new()?;
        // The reader has come here from "Try it".
        terminal
            .run_all(&second_terminal.into_iter().filter(|line| line.starts_with("export ")).collect::<Vec<_>>())?;
        let result = terminal.run_all(&without_docker).and_then(|_| terminal.undo());
        terminal.run(down)?;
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
            ensure!(terminal.run(&format!("kuorum ctl history cm/kept --backup {source}"))?.contains("kubectl-patch"));
            for (flags, value) in [(String::new(), "2"), (format!("--at {moment}"), "1")] {
                terminal.run(&format!("kuorum ctl recover cm/kept --backup {source} {flags} --yes"))?;
                ensure!(terminal.run("kubectl get cm kept -o jsonpath={.data.a}")? == value);
                terminal.run("kubectl delete cm kept")?;
            }
        }
        Ok(())
    })
}

#[test]
fn data_moves_to_etcd_and_back() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }
    isolated::run(|| {
        let [from_etcd, to_etcd] = steps("Moving from etcd, and back")?;
        let mut terminal = Terminal::new()?;
        let _dev = try_it(&mut terminal)?;
        write_encryption_config(terminal.dir(), &format!("[{{aesgcm: {{keys: [{KEY_1}]}}}}, {{identity: {{}}}}]"))?;
        terminal.run_all(&to_etcd)?;

        let etcd = Etcd::restore(&terminal.dir().join("exported.db"))?;
        terminal.install(etcd::etcdctl().get_program().as_ref())?;
        terminal.run(&format!("export ETCDCTL_ENDPOINTS={} ETCDCTL_DIAL_TIMEOUT=60s", etcd.endpoint()))?;
        for line in from_etcd {
            terminal.run(&line.replace("/var/lib/kuorum", "imported"))?;
        }
        let history =
            "kuorum ctl history deployment/web --backup imported --encryption-provider-config encryption.yaml";
        ensure!(terminal.run(history)?.contains("kubectl-create"));
        Ok(())
    })
}
