//! Runs `kuorum ctl backup` as a process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kubectl::Kubectl;
use crate::launch::{Member, member_tls_flags};
use crate::ports::Ports;
use crate::process::Process;
use crate::{paths, wait};

/// A backup's directory or bucket, and how to reach the store with the backup's certificate.
pub struct Backup {
    /// The directory, or the `s3://` URL.
    pub location: String,
    /// The environment, such as the `AWS_*` variables. Nothing is inherited.
    pub env: Vec<(&'static str, String)>,
    /// The name of the log in the directory.
    pub log: &'static str,
    /// The directory with `pki/`, where the log goes too.
    dir: PathBuf,
    endpoints: String,
}

impl Backup {
    /// Describes a backup in `dir/backup`, without starting it.
    pub fn new(dir: &Path, endpoints: &[String]) -> Self {
        let location = dir.join("backup").display().to_string();
        Self {
            location,
            env: Vec::new(),
            log: "backup.log",
            dir: dir.to_path_buf(),
            endpoints: endpoints.join(","),
        }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut ctl = Command::new(paths::kuorum());
        ctl.current_dir(&self.dir)
            .env_clear()
            .envs(self.env.iter().cloned())
            .stdin(Stdio::null());
        ctl.args(["ctl", "--cert=pki/store/backup.crt", "--key=pki/store/backup.key", "--write-out=json"]);
        ctl.args(["--endpoints", &self.endpoints]).args(arguments);
        ctl
    }

    /// Starts `backup run`.
    pub fn start(&self, flags: &[&str]) -> Result<Process> {
        let command = self.command(&[&["backup", "run", &self.location], flags].concat());
        Process::start("the backup", command, &self.dir.join(self.log))
    }

    /// Runs a `ctl` command. An error has all of its output.
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        let output = self.command(arguments).output().context("start kuorum ctl")?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kuorum ctl {}: {stdout}{stderr}", arguments.join(" "));
        Ok(serde_json::from_str(&stdout)?)
    }

    /// Waits until the last range reaches `revision`, and returns all ranges.
    pub fn wait_for(&self, revision: u64) -> Result<Vec<Value>> {
        wait::until(format!("a backup up to revision {revision}"), || {
            let listed = self.ctl(&["backup", "list", &self.location]).unwrap_or_default();
            let is_reached = last_range(&listed)["last"]["revision"].as_u64() >= Some(revision);
            if !is_reached {
                return Ok(None);
            }
            Ok(listed["ranges"].as_array().cloned())
        })
    }

    /// Returns the ranges that `backup list` shows.
    pub fn ranges(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.ctl(&["backup", "list", &self.location])?["ranges"].take())?)
    }

    /// Runs `backup verify`.
    pub fn verify(&self) -> Result<Value> {
        self.ctl(&["backup", "verify", &self.location])
    }

    /// Runs `snapshot restore`.
    pub fn restore(&self, data_dir: &Path, flags: &[&str]) -> Result<Value> {
        let data_dir = format!("--data-dir={}", data_dir.display());
        self.ctl(&[&["snapshot", "restore", &self.location, &data_dir], flags].concat())
    }
}

/// Runs a backup of a new, empty store into `location`, and checks that it is refused.
pub fn expect_other_cluster_is_refused(location: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ports = Ports::reserve()?;
    let kuorum = || {
        let mut command = Command::new(paths::kuorum());
        command.current_dir(dir.path()).env_clear();
        command
    };
    let pki = kuorum()
        .args(["pki", "init", "--dir=pki", "--member=default=127.0.0.1"])
        .output()?;
    ensure!(pki.status.success(), "pki init: {}", String::from_utf8_lossy(&pki.stderr));

    let client_url = format!("https://127.0.0.1:{}", ports.base);
    let member = Member {
        name: "default",
        data_dir: Path::new("store"),
        client_url: &client_url,
        peer_url: &format!("https://127.0.0.1:{}", ports.base + 1),
    };
    let mut command = kuorum();
    command
        .args(member.arguments())
        .args(member_tls_flags(Path::new("pki"), member.name));

    let _member = Process::start("the other store", command, &dir.path().join("store.log"))?;
    let mut process = Backup {
        location: location.into(),
        ..Backup::new(dir.path(), &[client_url])
    }
    .start(&[])?;
    let is_refused = !process.wait()?.success() && process.output().contains("the backup of another cluster");
    ensure!(is_refused, "{}", process.output());
    Ok(())
}

/// Deletes the segments with the first change after a chain's first base, and its later bases. Returns false if the
/// chain has no segment after those, in which case nothing shows the loss.
pub fn lose_first_change(directory: &Path, range: &Value) -> Result<bool> {
    let first = range["first"]["revision"].as_u64().context("a revision")?;
    let chain = format!("{:06}-", range["chain"].as_u64().context("a chain")?);
    let mut has_later = false;

    for entry in directory.read_dir()? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let Some((kind, numbers)) = name.strip_prefix(&chain).and_then(|rest| rest.split_once('-')) else {
            continue;
        };

        let numbers: Vec<u64> = numbers.split(['-', '.']).filter_map(|word| word.parse().ok()).collect();
        match (kind, &numbers[..]) {
            ("changes", &[start, ..]) if start > first => has_later = true,
            ("changes", &[_, _, end, _]) | ("base", &[end, _]) if end > first => {
                fs::remove_file(directory.join(&name))?
            }
            _ => {}
        }
    }
    Ok(has_later)
}

/// Returns the last range in the output of `backup list`, or null.
pub fn last_range(listed: &Value) -> Value {
    listed["ranges"]
        .as_array()
        .and_then(|ranges| ranges.last())
        .cloned()
        .unwrap_or_default()
}

/// Creates a ConfigMap, and returns its revision.
pub fn create(kubectl: &Kubectl, name: &str) -> Result<u64> {
    Ok(kubectl
        .run(&["create", "configmap", name, "--output=jsonpath={.metadata.resourceVersion}"])?
        .trim()
        .parse()?)
}
