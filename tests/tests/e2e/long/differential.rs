//! Gives generated requests, settings and histories to kuorum and to conda-forge's Kubernetes (`tests/differential`).

use std::process::Command;

use anyhow::Result;
use kuorum_tests::{etcd, isolated, paths, script};

#[test]
fn generated_requests_get_the_responses_of_kube_apiserver() -> Result<()> {
    // The seed fixes the requests. Repetitions rule out the races and the random orders within the reference.
    let counts = ["all=100", "objects=2000", "users=200", "old=50"];
    compare("tests.differential", &[&["--seeds=1", "--confirm=5", "--suites"][..], &counts].concat())
}

#[test]
fn generated_settings_have_the_effects_that_they_have_in_kube_apiserver() -> Result<()> {
    compare("tests.differential.settings", &["--seed=1", "--count=30"])
}

#[test]
fn generated_histories_settle_as_under_kube_controller_manager() -> Result<()> {
    compare("tests.differential.controllers", &["--seed=1", "--count=60", "--quick", "--confirm"])
}

fn compare(module: &str, arguments: &[&str]) -> Result<()> {
    let reference = paths::tools().join("kubernetes/bin/kube-apiserver");
    if !reference.exists() {
        println!("SKIPPED: no kube-apiserver; `deploy/scripts/setup test` installs it with micromamba");
        return Ok(());
    }
    if !etcd::is_installed() {
        return Ok(());
    }

    isolated::run(|| {
        let mut command = python_module(module);
        command
            .arg(reference)
            .arg(paths::kuorum())
            .arg("--etcd")
            .arg(etcd::program("etcd"));
        script::run(module, command.args(arguments)).map(drop)
    })
}

#[test]
fn comparison_sees_every_difference_that_is_not_masked() -> Result<()> {
    script::run("unittest", python_module("unittest").arg("tests.differential.test_comparison")).map(drop)
}

fn python_module(name: &str) -> Command {
    let mut command = Command::new(paths::python());
    command.current_dir(paths::repository()).args(["-B", "-m", name]);
    command
}
