//! A server process that logs to a file, is signaled by PID, and is killed when dropped.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::wait;

/// A running server.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`, appending its stdout and stderr to `log`.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(log).context("open the log")?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("start {name}"))?;
        Ok(Self { name: name.to_owned(), child, log: log.to_path_buf() })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns all output so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Fails with the end of the log if the process has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        if let Some(status) = self.child.try_wait()? {
            let output = self.output();
            let from = output.len().saturating_sub(2000);
            let tail = output.get(from..).unwrap_or(&output);
            bail!("{} has exited ({status}): {tail}", self.name);
        }
        Ok(())
    }

    /// Waits until the process has installed its handler of SIGTERM, as far as `/proc` shows that.
    pub fn wait_until_it_handles_sigterm(&mut self) -> Result<()> {
        wait::until(format!("{} to handle SIGTERM", self.name), || {
            self.check_alive()?;
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).unwrap_or_default();
            let caught = status
                .lines()
                .find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
            Ok(caught
                .is_none_or(|mask| mask & (1 << (Signal::SIGTERM as u64 - 1)) != 0)
                .then_some(()))
        })
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        signal(self.child.id(), Signal::SIGTERM)?;
        let name = self.name.clone();
        wait::until(format!("{name} to exit"), || Ok(self.child.try_wait()?))
    }

    /// Waits for the process to exit on its own.
    pub fn wait(&mut self) -> Result<ExitStatus> {
        let name = self.name.clone();
        wait::until(format!("{name} to exit"), || Ok(self.child.try_wait()?))
    }

    /// Simulates a crash with SIGKILL.
    pub fn crash(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already, and `drop` cannot report errors.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a signal to one process.
pub fn signal(id: u32, signal: Signal) -> Result<()> {
    let id = i32::try_from(id).context("process id")?;
    kill(Pid::from_raw(id), signal).with_context(|| format!("{signal} to {id}"))
}

/// Returns the first line of a server's log that shows a bug: a panic, or a broken invariant of a member or front-end.
pub fn find_logged_bug(log: &str) -> Option<&str> {
    let is_broken_invariant = |line: &str| line.contains("invariant") && line.contains("is broken");
    log.lines()
        .find(|line| line.contains("panicked at") || is_broken_invariant(line))
}

/// Creates the log file `<name>.log` in `dir`.
pub fn create_log(dir: &Path, name: &str) -> Result<PathBuf> {
    let path = dir.join(format!("{name}.log"));
    File::options().create(true).append(true).open(&path)?;
    Ok(path)
}
