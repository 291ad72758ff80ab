//! Stops one process of a cluster, and starts it again with the same or other flags.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;

use super::Cluster;
use crate::process::signal;

impl Cluster {
    /// Kills one process (`storage-1`, `apiserver-2`) with SIGKILL and returns a handle to restart it.
    pub fn crash(&self, name: &str) -> Result<Stopped<'_>> {
        self.stop(name, Signal::SIGKILL, || Ok(()))
    }

    /// Like [`Cluster::crash`], but sends SIGTERM, and calls `meanwhile` before it waits for the exit.
    pub fn terminate(&self, name: &str, meanwhile: impl FnOnce() -> Result<()>) -> Result<Stopped<'_>> {
        self.stop(name, Signal::SIGTERM, meanwhile)
    }

    fn stop(&self, name: &str, how: Signal, meanwhile: impl FnOnce() -> Result<()>) -> Result<Stopped<'_>> {
        let pid = self.pid(name)?;
        let command_line =
            fs::read(format!("/proc/{pid}/cmdline")).with_context(|| format!("{name} is not running"))?;
        let arguments: Vec<String> = command_line
            .split(|byte| *byte == 0)
            .filter(|argument| !argument.is_empty())
            .map(|argument| String::from_utf8_lossy(argument).into_owned())
            .collect();

        ensure!(
            arguments.iter().any(|argument| argument.contains("kuorum")),
            "{name}: pid {pid} belongs to another program"
        );
        signal(pid, how)?;
        meanwhile()?;
        self.wait_for_exit(name)?;
        Ok(Stopped { cluster: self, name: name.to_owned(), arguments })
    }

    /// Starts members that need each other for a quorum, and waits until each is usable.
    pub fn start_all(&self, processes: &[Stopped<'_>]) -> Result<()> {
        processes.iter().try_for_each(Stopped::spawn)?;
        processes.iter().try_for_each(|process| self.wait_until_usable(&process.name))
    }

    /// Restarts the members with another quota. Only a lower one fills the store, because front-ends refuse the largest
    /// namespace before that.
    pub fn set_quota(&self, bytes: u64) -> Result<()> {
        for name in self.store_names() {
            let mut member = self.crash(&name)?;
            member.set_flag("--quota-backend-bytes", &bytes.to_string());
            member.start()?;
        }
        Ok(())
    }
}

/// A member or front-end that was stopped.
pub struct Stopped<'a> {
    cluster: &'a Cluster,
    name: String,
    arguments: Vec<String>,
}

impl Stopped<'_> {
    /// Sets a flag for the next start, in place of its earlier value.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        self.remove_flag(flag);
        self.arguments.push(format!("{flag}={value}"));
    }

    /// Leaves out a flag and its value at the next start.
    pub fn remove_flag(&mut self, flag: &str) {
        if let Some(index) = self.arguments.iter().position(|argument| argument == flag) {
            self.arguments.drain(index..=index + 1);
        }
        self.arguments.retain(|argument| !argument.starts_with(&format!("{flag}=")));
    }

    /// Returns the value of a flag as `deploy/local/up` has passed it.
    pub fn flag(&self, flag: &str) -> Result<&str> {
        let value = self.arguments.iter().skip_while(|argument| *argument != flag).nth(1);
        value
            .map(String::as_str)
            .with_context(|| format!("{} has no flag {flag}", self.name))
    }

    /// Replaces text in the command line. A space in `old` or `new` separates two arguments.
    pub fn replace_in_arguments(&mut self, old: &str, new: &str) {
        let line = self
            .arguments
            .join("\0")
            .replace(&old.replace(' ', "\0"), &new.replace(' ', "\0"));
        self.arguments = line.split('\0').map(str::to_owned).collect();
    }

    /// Starts the process again, and waits until it is [usable](Cluster::wait_until_usable).
    pub fn start(&self) -> Result<()> {
        self.start_under(&[])
    }

    /// Like [`Stopped::start`], but through a wrapper `command`, which must `exec` its arguments.
    pub fn start_under(&self, command: &[String]) -> Result<()> {
        self.spawn_under(command)?;
        self.cluster.wait_until_usable(&self.name)
    }

    /// Starts the process without waiting, for a test of what happens before it is usable, or instead.
    pub fn spawn(&self) -> Result<()> {
        self.spawn_under(&[])
    }

    /// Like [`Stopped::spawn`], but through a wrapper `command`, which must `exec` its arguments.
    pub fn spawn_under(&self, command: &[String]) -> Result<()> {
        let log = fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.cluster.log(&self.name))?;

        let mut arguments = command.iter().chain(&self.arguments);
        let child = Command::new(arguments.next().context("an empty command line")?)
            .args(arguments)
            .envs(self.cluster.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("restart {}", self.name))?;
        fs::write(self.cluster.pid_file(&self.name), child.id().to_string())?;

        // Reap the child when it exits. A zombie would look alive to `down`.
        std::thread::spawn(move || {
            let mut child = child;
            let _ = child.wait();
        });
        Ok(())
    }
}
