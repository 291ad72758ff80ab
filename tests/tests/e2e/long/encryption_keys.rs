//! Follows `docs/operations/encryption.md` with two front-ends, each of which has its own copy of the file.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::lock_machine;
use kuorum_tests::runbook::{self, Operator};

use crate::encryption::{KEY_1, create_secret, marker_base64, read_secret, write_encryption_config};

const PAGE: &str = "encryption.md";

fn expect_failure(operator: &Operator<'_>, command: &str, expected: &str) -> Result<()> {
    let error = operator
        .shell(command, "")
        .err()
        .with_context(|| format!("{command} has succeeded"))?;
    ensure!(error.to_string().contains(expected), "{error}");
    Ok(())
}

#[test]
fn a_key_encrypts_only_once_every_front_end_can_read_with_it() -> Result<()> {
    let _machine = lock_machine();
    let machines = [tempfile::tempdir()?, tempfile::tempdir()?];
    let first = write_encryption_config(machines[0].path(), "[identity: {}]")?;
    let second = write_encryption_config(machines[1].path(), "[identity: {}]")?;
    let cluster = Cluster::start_with(
        1,
        2,
        &[
            format!("--encryption-provider-config={}", first.display()),
            "--encryption-provider-config-automatic-reload".to_owned(),
        ],
    )?;
    let mut front_end = cluster.terminate("apiserver-2", || Ok(()))?;
    front_end.set_flag("--encryption-provider-config", &second.to_string_lossy());
    front_end.set_flag("--controllers", "-*");
    front_end.start()?;

    let operator = Operator::new(&cluster)?;
    let file = cluster.dir().join("encryption.yaml");
    let give_to = |target: &Path| operator.shell(&format!("install -m 0600 encryption.yaml {}", target.display()), "");
    create_secret(operator.kubectl(), "kept")?;

    let [init] = runbook::steps(PAGE, "Turning encryption on")?;
    let [add, rotate, finish, remove] = runbook::steps(PAGE, "Rotating a key")?;
    let mut output = operator.run(&init, "")? + &operator.run(&add, "")?;
    let added = fs::read_to_string(&file)?;
    expect_failure(&operator, &init[0], "exists")?;
    expect_failure(&operator, &add[1], "has a key named key2 already")?;

    give_to(&first)?;
    expect_failure(&operator, &format!("{} --timeout=1s", rotate[0]), "cannot read secrets with secretbox:v1:key2")?;
    ensure!(fs::read_to_string(&file)? == added, "a repeated or failed step has changed the file");

    give_to(&second)?;
    output += &(operator.run(&rotate, "")? + &operator.run(&rotate, "")?);
    expect_failure(
        &operator,
        "kuorum encryption remove-key encryption.yaml --name identity --timeout=0s",
        "still stores",
    )?;
    give_to(&first)?;
    expect_failure(&operator, &format!("{} --timeout=1s", finish[0]), "still stores secrets with identity")?;

    give_to(&second)?;
    output += &operator.run(&finish, "")?;
    ensure!(output.contains("secrets: 1 objects are stored with secretbox:v1:key2"), "{output}");
    let secret = added
        .split("secret: \"")
        .nth(1)
        .and_then(|rest| rest.get(..16))
        .context("a secret")?;
    ensure!(!output.contains(secret), "a command has printed the key");

    // This rotation is the first, so the previous provider is `identity`.
    operator.shell(&remove[0].replace("key1", "identity"), "")?;
    ensure!(!fs::read_to_string(&file)?.contains("identity"));

    // Giving out a stale copy would lose the key.
    let elsewhere = tempfile::tempdir()?;
    let saved = write_encryption_config(elsewhere.path(), &format!("[aesgcm: {{keys: [{KEY_1}]}}]"))?;
    fs::copy(saved, cluster.dir().join("saved.yaml"))?;
    expect_failure(&operator, "kuorum encryption verify saved.yaml --timeout=0s", "which this file lacks")?;

    // A crashed front-end blocks the next change until it is forgotten.
    cluster.crash("apiserver-2")?;
    let [adopt] = runbook::steps(PAGE, "Adopting saved keys")?;
    operator.run(&adopt, "")?;
    give_to(&first)?;
    expect_failure(&operator, &format!("{} --timeout=1s", finish[0]), "see `kuorum ctl forget-front-ends`")?;

    let server = operator.shell("kubectl config view --minify -o jsonpath={.clusters[0].cluster.server}", "")?;
    let forget = format!("kuorum ctl forget-front-ends --except {}", server.trim_start_matches("https://"));
    expect_failure(&operator, &forget, "confirm it with --yes")?;
    ensure!(operator.shell(&format!("{forget} --yes"), "")?.matches("Forgot").count() == 1);
    operator.shell(&finish[0], "")?;
    ensure!(read_secret(operator.kubectl(), "kept")? == marker_base64());
    Ok(())
}
