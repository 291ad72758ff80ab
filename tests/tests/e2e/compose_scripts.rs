//! The scripts of `deploy/compose.yaml`, without Docker: directories stand for the volumes, and no front-end runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use kuorum_tests::readme::Terminal;
use kuorum_tests::{paths, script};

use crate::encryption::{KEY_1, KEY_2};

const HOST_KEYS: &str = "out/operator/encryption.yaml";
const SERVED_KEYS: &str = "certs/apiserver/encryption.yaml";
const FLAGS: &str = "out/operator/apiserver/flags.yaml";

/// The volumes of the service `pki`.
struct Machine(Terminal);

impl Machine {
    fn new() -> Result<Self> {
        let machine = Self(Terminal::new()?);
        for volume in ["pki", "out/operator", "certs/store-1", "certs/apiserver", "certs/backup"] {
            fs::create_dir_all(machine.path(volume))?;
        }
        for program in ["chown", "sleep", "getent"] {
            symlink("/bin/true", machine.path("bin").join(program))?;
        }

        let mut script = fs::read_to_string(paths::repository().join("deploy/docker/pki-init"))?;
        for volume in ["/pki", "/out", "/certs"] {
            for before in [' ', '"', '='] {
                script = script.replace(&format!("{before}{volume}"), &format!("{before}.{volume}"));
            }
        }
        machine.write("pki-init", &script)?;
        Ok(machine)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.dir().join(file)
    }

    fn read(&self, file: &str) -> Result<String> {
        fs::read_to_string(self.path(file)).context(file.to_owned())
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.path(file), text)?)
    }

    fn pki(&self, arguments: &str) -> Result<String> {
        script::run(&format!("pki {arguments}"), &mut self.0.command(&format!("sh pki-init {arguments}")))
    }

    fn pki_fails(&self, arguments: &str, expected: &str) -> Result<()> {
        let error = self.pki(arguments).err().context("pki has succeeded")?;
        ensure!(error.to_string().contains(expected), "{error}");
        Ok(())
    }

    /// Returns the names in the front-ends' file, of which the first encrypts.
    fn served_keys(&self) -> Result<Vec<String>> {
        let name = |rest: &str| rest.split([',', '\r']).next().unwrap_or_default().replace('"', "");
        Ok(self.read(SERVED_KEYS)?.split("name: ").skip(1).map(name).collect())
    }
}

/// Returns a file as an editor on Windows and a formatter leave it.
fn saved_file(key: &str) -> String {
    let lines = [
        "\u{feff}# Retired: key0",
        "apiVersion: apiserver.config.k8s.io/v1",
        "kind: EncryptionConfiguration",
        "resources:",
        "    - resources: [secrets]",
        "      providers:",
        &format!("          - aesgcm: {{keys: [{key}]}}"),
    ];
    lines.join("\r\n")
}

#[test]
fn saved_keys_are_adopted_before_or_after_the_first_run_and_survive_a_rotation() -> Result<()> {
    for has_run in [false, true] {
        let machine = Machine::new()?;
        if has_run {
            machine.pki("")?;
        }
        machine.write(HOST_KEYS, &saved_file(KEY_1))?;
        ensure!(machine.pki("")?.contains("stores secrets with aesgcm:v1:key1"));

        ensure!(machine.pki("new-encryption-key")?.contains("No front-end is running"));
        machine.write(HOST_KEYS, &saved_file(KEY_2))?;
        machine.pki("")?;
        let keys = machine.served_keys()?;
        ensure!(keys[0].starts_with("key-") && keys[1..] == ["key1", "key2"], "{keys:?}");
        ensure!(machine.read(HOST_KEYS)? == machine.read(SERVED_KEYS)?);
        ensure!(machine.read(&format!("{HOST_KEYS}.adopted"))? == saved_file(KEY_2));
    }
    Ok(())
}

#[test]
fn any_one_copy_of_the_keys_restores_the_others_and_an_invalid_one_is_left_alone() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("new-encryption-key")?;
    let keys = machine.read(SERVED_KEYS)?;

    let copies = ["pki/encryption.yaml", HOST_KEYS, SERVED_KEYS];
    for kept in copies {
        for lost in copies.iter().filter(|copy| **copy != kept) {
            fs::remove_file(machine.path(lost))?;
        }
        machine.pki("")?;
        for copy in copies {
            ensure!(machine.read(copy)? == keys, "{copy} differs from {kept}");
        }
    }

    let invalid = saved_file(KEY_1).replace("secret:", "secrte:");
    machine.write(HOST_KEYS, &invalid)?;
    machine.pki_fails("new-encryption-key", "unknown field")?;
    ensure!(machine.read(HOST_KEYS)? == invalid && machine.read(SERVED_KEYS)? == keys);
    Ok(())
}

#[test]
fn deleted_settings_return_with_a_warning() -> Result<()> {
    let machine = Machine::new()?;
    ensure!(!machine.pki("")?.contains("warning"));
    machine.write(FLAGS, "audit-policy-file: /settings/audit.yaml")?;
    machine.write("out/operator/apiserver/audit.yaml", "policy")?;
    machine.pki("")?;

    fs::remove_dir_all(machine.path("out/operator"))?;
    ensure!(machine.pki("")?.contains("flags.yaml was missing. It is back"));
    ensure!(
        machine.read(FLAGS)?.starts_with("audit") && machine.read("out/operator/apiserver/audit.yaml")? == "policy"
    );

    fs::remove_file(machine.path(FLAGS))?;
    fs::remove_file(machine.path("pki/settings.tar"))?;
    ensure!(machine.pki("")?.contains("flags.yaml was missing, and has the defaults now"));
    Ok(())
}

#[test]
fn an_archive_restores_another_machine_which_keeps_its_own_keys() -> Result<()> {
    let lost = Machine::new()?;
    lost.write(HOST_KEYS, &saved_file(KEY_1))?;
    lost.pki("")?;
    lost.write(FLAGS, "allow-privileged: false")?;
    lost.pki("save keys.tar")?;
    let archive = fs::read(lost.path("out/keys.tar"))?;

    let new = Machine::new()?;
    new.write(HOST_KEYS, &saved_file(KEY_2))?;
    new.pki("")?;
    let own_ca = new.read("pki/ca.key")?;
    fs::write(new.path("out/keys.tar"), &archive[..archive.len() / 2])?;
    new.pki_fails("restore keys.tar", "archive of pki save")?;
    ensure!(new.read("pki/ca.key")? == own_ca);

    fs::write(new.path("out/keys.tar"), &archive)?;
    new.pki_fails("save keys.tar", "keys.tar exists")?;
    for elsewhere in ["../keys.tar", "/mnt/keys.tar", "--help"] {
        new.pki_fails(&format!("save {elsewhere}"), "is not the plain name of a file")?;
    }
    let output = new.pki("restore keys.tar")?;
    for file in ["certs/apiserver/ca.crt", "certs/apiserver/sa.key", "certs/store-1/member.key", FLAGS] {
        ensure!(new.read(file)? == lost.read(file)?, "{file} is not restored");
    }
    ensure!(new.served_keys()? == ["key1", "key2"], "the archive must be able to read what is written from now on");

    let previous = output
        .split(' ')
        .find(|word| word.starts_with("before-restore-"))
        .context("a directory")?;
    ensure!(new.read(&format!("pki/{previous}/ca.key"))? == own_ca);
    Ok(())
}

#[test]
fn an_older_archive_undoes_no_revocation() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("add-user eve")?;
    machine.pki("save keys.tar")?;
    machine.pki("revoke --user eve")?;
    let revoked = machine.read("certs/apiserver/ca.crl")?;

    machine.pki("restore keys.tar")?;
    ensure!(machine.read("certs/apiserver/ca.crl")? == revoked);
    Ok(())
}

#[test]
fn a_new_ca_reaches_the_kubeconfigs_that_are_still_there_and_the_other_users_are_named() -> Result<()> {
    let machine = Machine::new()?;
    for command in ["add-user jane --group dev", "add-user bob", "add-user eve", "revoke --user eve"] {
        machine.pki(command)?;
    }
    fs::remove_file(machine.path("out/bob.kubeconfig"))?;
    fs::remove_file(machine.path("out/eve.kubeconfig"))?;

    let earlier_cluster = Machine::new()?;
    earlier_cluster.pki("add-user stale")?;
    let stale = earlier_cluster.read("out/stale.kubeconfig")?;
    machine.write("out/stale.kubeconfig", &stale)?;

    let trusted_by = |file: &str| -> Result<String> {
        let kubeconfig = machine.read(file)?;
        let line = kubeconfig.lines().find(|line| line.contains("certificate-authority-data"));
        Ok(line.context("an embedded CA")?.to_owned())
    };
    for phase in ["trust", "sign", "retire"] {
        let before = machine.read("out/jane.kubeconfig")?;
        let output = machine.pki(&format!("replace cluster-ca --phase {phase}"))?;
        ensure!(machine.read("out/jane.kubeconfig")? != before, "{phase}: {output}");
        ensure!(output.contains(r#"these users are not updated: "bob". "#), "{phase}: {output}");
        ensure!(output.contains("stale.kubeconfig is not updated"), "{phase}: {output}");
    }
    ensure!(trusted_by("out/jane.kubeconfig")? == trusted_by("out/kubeconfig")?);
    ensure!(machine.read("out/stale.kubeconfig")? == stale);

    let listed = machine.pki("list")?;
    ensure!(users_in(&listed) == ["bob::CA retired", "eve::CA retired", "jane:dev:364"], "{listed}");
    Ok(())
}

#[test]
fn users_are_listed_without_their_kubeconfigs() -> Result<()> {
    let machine = Machine::new()?;
    ensure!(users_in(&machine.pki("list")?).is_empty());

    for command in ["add-user jane --group dev --days 30", "add-user eve --group ops", "revoke --user eve"] {
        machine.pki(command)?;
    }
    fs::remove_file(machine.path("out/jane.kubeconfig"))?;
    let listed = machine.pki("list")?;
    ensure!(users_in(&listed) == ["eve:ops:revoked", "jane:dev:29"], "{listed}");

    machine.pki("rotate")?;
    let listed = machine.pki("list")?;
    let earlier_administrator = "kubernetes-admin:system:masters:364".to_owned();
    ensure!(users_in(&listed).contains(&earlier_administrator), "a renewal leaves it valid: {listed}");
    Ok(())
}

/// Returns the rows of the users' table of `pki list`, as `USER:GROUPS:DAYS LEFT`.
fn users_in(listed: &str) -> Vec<String> {
    let rows = listed.lines().skip_while(|line| !line.starts_with("| USER ")).skip(1);
    rows.filter(|line| line.starts_with('|'))
        .map(|line| line.split('|').map(str::trim).collect::<Vec<_>>())
        .map(|cells| format!("{}:{}:{}", cells[1], cells[2], cells[4]))
        .collect()
}

#[test]
fn a_revocation_leaves_nothing_to_do_by_hand() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("add-user eve")?;

    let output = machine.pki("revoke --user eve")?;
    ensure!(output.contains("revoked \"CN=eve\"") && output.contains("Compose has given"), "{output}");
    ensure!(!output.contains("Copy") && !output.contains("kubernetes-admin"), "{output}");
    ensure!(machine.read("certs/apiserver/ca.crl")? == machine.read("pki/ca.crl")?);

    machine.pki("revoke --store --user store-1")?;
    ensure!(machine.read("out/operator/ca.crl")? == machine.read("pki/store/ca.crl")?);
    Ok(())
}

#[test]
fn a_new_key_reaches_the_target_of_a_link_on_the_host() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("")?;
    fs::rename(machine.path(HOST_KEYS), machine.path("out/vault.yaml"))?;
    symlink("../vault.yaml", machine.path(HOST_KEYS))?;

    machine.pki("new-encryption-key")?;
    ensure!(machine.read("out/vault.yaml")? == machine.read(SERVED_KEYS)?);
    Ok(())
}

#[test]
fn a_lost_volume_of_cas_is_replaced_only_on_request() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("")?;
    machine.pki("save keys.tar")?;
    let token_key = machine.read("certs/apiserver/sa.key")?;

    for (remedy, is_same_cluster) in [("restore keys.tar", true), ("init --overwrite", false)] {
        fs::remove_dir_all(machine.path("pki"))?;
        fs::create_dir(machine.path("pki"))?;
        machine.pki_fails("", "would lock out every client")?;
        ensure!(machine.read("certs/apiserver/sa.key")? == token_key);

        machine.pki(remedy)?;
        ensure!((machine.read("certs/apiserver/sa.key")? == token_key) == is_same_cluster, "{remedy}");
    }
    ensure!(machine.path("out/kubeconfig.1").exists(), "the kubeconfig of the earlier CA is lost");
    Ok(())
}

#[test]
fn a_second_group_or_file_of_a_user_is_refused_and_leaves_no_certificate() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki_fails("add-user", "NAME [--group GROUP] [--days")?;
    machine.pki_fails("add-user jane --group dev --group ops", "cannot be used multiple times")?;

    machine.pki("add-user jane --group dev")?;
    machine.pki_fails("add-user jane --group ops", "replace it with --overwrite")?;
    ensure!(users_in(&machine.pki("list")?) == ["jane:dev:364"]);
    machine.pki("add-user jane --group ops --overwrite").map(drop)
}

#[test]
fn a_kubeconfig_keeps_the_entries_of_another_cluster_with_the_same_name() -> Result<()> {
    let machine = Machine::new()?;
    machine.pki("")?;
    let before = machine.read("out/kubeconfig")?;
    let merge = "kuorum kubeconfig --pki-dir other --merge --output out/kubeconfig --name kuorum-compose";

    let refused = script::run(merge, &mut machine.0.command(&format!("kuorum pki init --dir other && {merge}")));
    let error = refused.err().context("the entries are replaced")?.to_string();
    ensure!(error.contains("with another CA") && error.contains("--overwrite"), "{error}");
    ensure!(machine.read("out/kubeconfig")? == before);

    script::run(merge, &mut machine.0.command(&format!("{merge} --overwrite && {merge}")))?;
    ensure!(machine.read("out/kubeconfig.1")? == before);
    Ok(())
}
