//! Runs `kuorum ctl backup` as a process.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kubectl::Kubectl;
use crate::process::Process;
use crate::{paths, wait};

/// A backup's directory or bucket, and how to reach the store with the backup's certificate.
pub struct Backup {
    /// The directory, or the `s3://` URL.
    pub location: String,
    /// The `AWS_*` variables. None is inherited.
    pub env: Vec<(&'static str, String)>,
    /// The directory with `pki/`, where the log goes too.
    dir: PathBuf,
    endpoints: String,
}

impl Backup {
    /// Describes a backup in `dir/backup`, without starting it.
    pub fn new(dir: &Path, endpoints: &[String]) -> Self {
        let location = dir.join("backup").display().to_string();
        Self { location, env: Vec::new(), dir: dir.to_path_buf(), endpoints: endpoints.join(",") }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut ctl = Command::new(paths::kuorum());
        ctl.current_dir(&self.dir).env_clear().envs(self.env.iter().cloned()).stdin(Stdio::null());
        ctl.args(["ctl", "--cert=pki/store/backup.crt", "--key=pki/store/backup.key", "--write-out=json"]);
        ctl.args(["--endpoints", &self.endpoints]).args(arguments);
        ctl
    }

    /// Starts `backup run`.
    pub fn start(&self, flags: &[&str]) -> Result<Process> {
        let command = self.command(&[&["backup", "run", &self.location], flags].concat());
        Process::start("the backup", command, &self.dir.join("backup.log"))
    }

    /// Runs a `ctl` command. An error has all of its output.
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        let output = self.command(arguments).output().context("start kuorum ctl")?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "kuorum ctl {}: {stdout}{stderr}", arguments.join(" "));
        Ok(serde_json::from_str(&stdout)?)
    }

    /// Waits until the last range reaches `revision`, and returns all ranges.
    pub fn wait_for(&self, revision: u64) -> Result<Vec<Value>> {
        wait::until(format!("a backup up to revision {revision}"), || {
            let listed = self.ctl(&["backup", "list", &self.location]).unwrap_or_default();
            let is_reached = last_range(&listed)["last"]["revision"].as_u64() >= Some(revision);
            Ok(listed["ranges"].as_array().filter(|_| is_reached).cloned())
        })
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

/// Returns the last range in the output of `backup list`, or null.
pub fn last_range(listed: &Value) -> Value {
    listed["ranges"].as_array().and_then(|ranges| ranges.last()).cloned().unwrap_or_default()
}

/// Creates a ConfigMap, and returns its revision.
pub fn create(kubectl: &Kubectl, name: &str) -> Result<u64> {
    Ok(kubectl.run(&["create", "configmap", name, "--output=jsonpath={.metadata.resourceVersion}"])?.trim().parse()?)
}
