//! Runs `kuorum dev` on a free port in a temporary directory.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::admin::Admin;
use crate::process::{Process, create_log};
use crate::{paths, wait};

/// A running `kuorum dev`.
pub struct Dev {
    process: Process,
    dir: TempDir,
    flags: Vec<String>,
    endpoint: String,
    /// The time from process start to readiness.
    pub startup_time: Duration,
}

impl Dev {
    /// Starts the server in a new directory and waits until it is ready, and for the ServiceAccount of the
    /// namespace `default` if controllers run.
    pub fn start<S: AsRef<str>>(flags: &[S]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("kuorum-dev-").tempdir()?;
        let flags: Vec<String> = flags.iter().map(|flag| flag.as_ref().to_owned()).collect();
        let server = Self::launch(dir, flags)?;

        if !server
            .flags
            .iter()
            .any(|flag| flag.starts_with("--controllers") || flag == "--from")
        {
            Admin {
                url: server.endpoint.clone(),
                pki: server.data_dir().join("pki"),
            }
            .wait_for_default_account()?;
        }
        Ok(server)
    }

    /// Stops the server with SIGTERM and restarts it on the same data.
    pub fn restart(self) -> Result<Self> {
        self.restart_after(|_| Ok(()))
    }

    /// Like [`Self::restart`]. `change` gets the data directory while the server is stopped.
    pub fn restart_after(mut self, change: impl FnOnce(&Path) -> Result<()>) -> Result<Self> {
        self.process.terminate()?;
        change(&self.data_dir())?;
        Self::launch(self.dir, self.flags)
    }

    /// Like [`Self::restart`], with other flags.
    pub fn restart_with(self, flags: &[&str]) -> Result<Self> {
        Self {
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            ..self
        }
        .restart()
    }

    /// Kills the server and restarts it on the same data.
    pub fn crash_and_restart(mut self) -> Result<Self> {
        self.process.crash()?;
        Self::launch(self.dir, self.flags)
    }

    fn launch(dir: TempDir, flags: Vec<String>) -> Result<Self> {
        let log = create_log(dir.path(), "dev")?;
        let log_offset = std::fs::read_to_string(&log)?.len();
        let start = Instant::now();
        let mut process = Process::start("kuorum dev", command(&dir.path().join("data"), &flags), &log)?;
        let endpoint = wait::until("the endpoint of kuorum dev", || {
            process.check_alive()?;
            let output = process.output();
            let line = output[log_offset..]
                .lines()
                .find_map(|line| line.trim().strip_prefix("endpoint:"));
            Ok(line.map(|endpoint| endpoint.trim().to_owned()))
        })
        .with_context(|| process.output())?;
        let startup_time = start.elapsed();
        Ok(Self { process, dir, flags, endpoint, startup_time })
    }

    /// `https://127.0.0.1:<port>`
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir().join("kubeconfig")
    }

    /// Fails with the end of the log if the process has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        self.process.check_alive()
    }

    /// Returns all output of the process so far.
    pub fn output(&self) -> String {
        self.process.output()
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Stops the server with SIGTERM.
    pub fn stop(mut self) -> Result<ExitStatus> {
        self.process.terminate()
    }
}

/// Builds the command line. The system chooses the port unless `flags` set one.
pub fn command(data_dir: &Path, flags: &[String]) -> Command {
    let mut command = Command::new(paths::kuorum());
    command.arg("dev").arg("--data-dir").arg(data_dir);
    if !flags.iter().any(|flag| flag.starts_with("--secure-port")) {
        command.arg("--secure-port=0");
    }
    command.args(flags);
    command
}

/// Creates a client from the administrator's kubeconfig at `path`.
pub async fn client(path: &Path) -> Result<kube::Client> {
    let kubeconfig = kube::config::Kubeconfig::read_from(path).context("kubeconfig")?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    Ok(kube::Client::try_from(config)?)
}
