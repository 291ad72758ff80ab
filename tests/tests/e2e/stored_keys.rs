//! `kuorum encryption` and `ctl reencrypt` judge by the stored values, and not by discovery or by the file.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::dev::Dev;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{lock_machine, paths, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::encryption::create_secret;

const REENCRYPT: &str = "ctl reencrypt --encryption-provider-config keys.yaml";
const VERIFY: &str = "encryption verify keys.yaml";
const REMOVE_OLD: &str = "encryption remove-key keys.yaml --name old";

/// A directory with `keys.yaml`, in which the commands run.
struct Terminal {
    dir: TempDir,
    kubeconfig: String,
}

impl Terminal {
    /// Starts a server that encrypts `resources` with the key `old`, and reloads the file.
    fn start(resources: &str) -> Result<(Self, Dev)> {
        let mut terminal = Terminal { dir: tempfile::tempdir()?, kubeconfig: String::new() };
        terminal.run(&format!("encryption init keys.yaml --resources {resources}"))?;
        terminal.run("encryption add-key keys.yaml --name old --algorithm aescbc")?;
        terminal.run("encryption rotate keys.yaml --to old --skip-front-end-check")?;

        let file = format!("--encryption-provider-config={}", terminal.keys().display());
        let server = Dev::start(&[&file, "--encryption-provider-config-automatic-reload"])?;
        terminal.kubeconfig = server.kubeconfig().display().to_string();
        Ok((terminal, server))
    }

    fn keys(&self) -> PathBuf {
        self.dir.path().join("keys.yaml")
    }

    /// Returns whether the command has succeeded, and all its output.
    fn execute(&self, words: &str) -> Result<(bool, String)> {
        let mut command = Command::new(paths::kuorum());
        command.current_dir(&self.dir).env("KUBECONFIG", &self.kubeconfig);
        let output = command.args(words.split(' ')).output()?;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    fn run(&self, words: &str) -> Result<String> {
        let (has_succeeded, output) = self.execute(words)?;
        ensure!(has_succeeded, "{words}: {output}");
        Ok(output)
    }

    fn says(&self, words: &str, expected: &str) -> Result<String> {
        let output = self.run(words)?;
        ensure!(output.contains(expected), "{words}: {output}");
        Ok(output)
    }

    fn fails(&self, words: &str, expected: &str) -> Result<()> {
        let (has_succeeded, output) = self.execute(words)?;
        ensure!(!has_succeeded && output.contains(expected), "{words}: {output}");
        Ok(())
    }

    fn rotate(&self) -> Result<()> {
        self.run("encryption add-key keys.yaml --name new --algorithm secretbox")?;
        self.run("encryption rotate keys.yaml --to new")?;
        self.run(VERIFY).map(drop)
    }

    fn define_vaults(&self, k: &Kubectl, is_served: bool) -> Result<()> {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        let version = json!({"name": "v1", "served": is_served, "storage": true, "schema": schema});
        let names = json!({"plural": "vaults", "kind": "Vault"});
        let crd = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "vaults.example.com"},
            "spec": {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]},
        });
        k.apply_crds(&["-f", &self.write("crd.json", &crd)?]).map(drop)
    }

    fn write(&self, name: &str, content: &serde_json::Value) -> Result<String> {
        let path = self.dir.path().join(name);
        fs::write(&path, content.to_string())?;
        Ok(path.display().to_string())
    }
}

#[test]
fn a_key_stays_while_an_object_that_is_not_served_needs_it() -> Result<()> {
    let _machine = lock_machine();
    let (terminal, server) = Terminal::start("secrets,*.example.com")?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    terminal.define_vaults(&k, true)?;
    let vault = json!({"apiVersion": "example.com/v1", "kind": "Vault", "metadata": {"name": "a"}});
    k.run(&["create", "--raw=/apis/example.com/v1/vaults", "-f", &terminal.write("vault.json", &vault)?])?;
    terminal.define_vaults(&k, false)?;

    terminal.fails(REMOVE_OLD, "is the first provider of a rule")?;
    terminal.rotate()?;
    let left = "1 objects are stored with aescbc:v1:old, such as a, but the file says secretbox:v1:new";
    terminal.says(VERIFY, &format!("vaults.example.com: {left}"))?;
    terminal.says(&format!("{REENCRYPT} secrets"), &format!("warning: vaults.example.com: {left}"))?;
    terminal.fails(REENCRYPT, &format!("vaults.example.com: failed: {left}. Turn on its API"))?;
    let before = fs::read(terminal.keys())?;
    terminal.fails(REMOVE_OLD, left)?;
    ensure!(fs::read(terminal.keys())? == before);

    terminal.define_vaults(&k, true)?;
    terminal.says(REENCRYPT, "vaults.example.com: 1 objects are stored with secretbox:v1:new")?;
    terminal.says(REMOVE_OLD, "`kuorum encryption adopt keys.yaml --from ./replaced/keys.yaml.1`")?;
    terminal.run("encryption remove-key keys.yaml --name identity")?;
    ensure!(fs::read(terminal.dir.path().join("replaced/keys.yaml.1"))? == before);

    let server = server.restart()?;
    k.with_kubeconfig(&server.kubeconfig())
        .run(&["get", "--raw=/apis/example.com/v1/vaults/a"])
        .map(drop)
}

#[test]
fn a_stale_file_fails_verify_and_is_a_problem_until_its_missing_key_is_adopted() -> Result<()> {
    let _machine = lock_machine();
    let (terminal, server) = Terminal::start("secrets")?;
    let stale = terminal.dir.path().join("stale.yaml");
    fs::copy(terminal.keys(), &stale)?;
    terminal.rotate()?;
    create_secret(&Kubectl::newest(&server.kubeconfig())?, "a")?;

    fs::copy(terminal.keys(), terminal.dir.path().join("saved.yaml"))?;
    fs::rename(stale, terminal.keys())?;
    let unreadable = "1 objects are stored with secretbox:v1:new, and cannot be read, such as default/a";
    terminal.fails(VERIFY, unreadable)?;
    terminal.fails("encryption remove-key keys.yaml --name identity", unreadable)?;
    let has_problem = || anyhow::Ok(terminal.execute("ctl top")?.1.contains("cannot read stored secrets"));
    wait::until("the problem", || Ok(has_problem()?.then_some(())))?;

    terminal.run("encryption adopt keys.yaml --from saved.yaml")?;
    terminal.run(VERIFY)?;
    wait::until("the end of the problem", || Ok((!has_problem()?).then_some(())))
}

#[test]
fn a_listed_resource_that_matches_nothing_is_named_and_not_confirmed() -> Result<()> {
    let _machine = lock_machine();
    let (terminal, server) = Terminal::start("secrets,vault.example.com")?;
    terminal.define_vaults(&Kubectl::newest(&server.kubeconfig())?, true)?;

    let warning = "vault.example.com matches no resource, and so encrypts nothing. Did you mean vaults.example.com?";
    terminal.says(REENCRYPT, warning)?;
    let output = terminal.says(VERIFY, warning)?;
    ensure!(output.starts_with("These front-ends store secrets with aescbc:v1:old: "), "{output}");
    terminal.fails("encryption init other.yaml --resources deployment.apps", "Did you mean deployments.apps?")
}

#[test]
fn commands_take_a_context_from_any_file_of_the_kubeconfig_variable() -> Result<()> {
    let _machine = lock_machine();
    let (mut terminal, server) = Terminal::start("secrets")?;
    let k = Kubectl::newest(&server.kubeconfig())?;
    let context = k.run(&["config", "current-context"])?;
    k.run(&["create", "configmap", "gone"])?;
    k.run(&["delete", "configmap", "gone"])?;

    let other = terminal.write("other", &json!({"current-context": "elsewhere"}))?;
    terminal.kubeconfig = format!("absent:{other}:{}", terminal.kubeconfig);
    terminal.fails(VERIFY, "has no context \"elsewhere\"")?;

    let forget = format!("ctl forget-front-ends --except {}", server.endpoint().trim_start_matches("https://"));
    for command in [VERIFY, REENCRYPT, "ctl recover configmap/gone --dry-run", "ctl history configmap/gone", &forget] {
        terminal.run(&format!("{command} --context {}", context.trim()))?;
    }
    terminal.says(&format!("ctl deleted --context {}", context.trim()), "ctl recover configmaps/gone")?;

    // An entry in the first file would hide that of the server.
    terminal.run("pki init")?;
    terminal.fails(&format!("kubeconfig --merge --name {}", context.trim()), "with another CA")
}
