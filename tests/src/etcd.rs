//! A real etcd of one member, and its tools: Debian's, or those in the directory `KUORUM_ETCD`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::ports::Ports;
use crate::process::Process;
use crate::{paths, wait};

/// Returns whether etcd and etcdctl are there. If not, reports that the calling test is skipped.
pub fn is_installed() -> bool {
    let installed = program("etcd").is_file() && program("etcdctl").is_file();
    if !installed {
        println!("SKIPPED: Debian's etcd-server and etcd-client are not in {}", paths::tools().display());
    }
    installed
}

/// Builds an `etcdctl` command without an endpoint, whose timeouts suit a loaded machine.
pub fn etcdctl() -> Command {
    let mut command = Command::new(program("etcdctl"));
    command.env_clear().args(["--dial-timeout=60s", "--command-timeout=60s"]);
    command
}

/// Builds a command for `snapshot status` and `snapshot restore`, which are part of etcdctl before etcd 3.5.
pub fn etcdutl() -> Command {
    let path = program("etcdutl");
    if path.is_file() { Command::new(path) } else { etcdctl() }
}

/// Returns the path of `etcd`, `etcdctl` or `etcdutl`.
pub fn program(name: &str) -> PathBuf {
    let package = if name == "etcd" { "debian-etcd" } else { "debian-etcdctl" };
    let directory = std::env::var_os("KUORUM_ETCD").map(PathBuf::from);
    directory
        .unwrap_or_else(|| paths::tools().join(package).join("usr/bin"))
        .join(name)
}

/// Runs `command` and returns its standard output, which may be too long to print.
fn stdout(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A running etcd that serves plaintext on loopback. It is killed, and its data is removed, when it is dropped.
pub struct Etcd {
    process: Process,
    ports: Ports,
    directory: TempDir,
}

impl Etcd {
    /// Starts an empty etcd.
    pub fn start() -> Result<Self> {
        Self::start_in(TempDir::new()?, Ports::reserve()?)
    }

    /// Starts etcd on what is in `directory/data`.
    pub fn start_on(directory: TempDir) -> Result<Self> {
        Self::start_in(directory, Ports::reserve()?)
    }

    /// Restores a snapshot with etcd's own tool, and starts etcd on the resulting data directory.
    pub fn restore(snapshot: &Path) -> Result<Self> {
        let directory = TempDir::new()?;
        let ports = Ports::reserve()?;
        stdout(
            etcdutl()
                .args(["snapshot", "restore"])
                .arg(snapshot)
                .args(member_flags(&directory, &ports)),
        )?;
        Self::start_in(directory, ports)
    }

    fn start_in(directory: TempDir, ports: Ports) -> Result<Self> {
        let mut command = Command::new(program("etcd"));
        // etcd 3.4 calls this architecture experimental.
        command
            .env_clear()
            .envs(cfg!(target_arch = "aarch64").then_some(("ETCD_UNSUPPORTED_ARCH", "arm64")));
        command.args(member_flags(&directory, &ports));
        command.args(["--listen-peer-urls", &peer_url(&ports)]);
        command.args(["--listen-client-urls", &client_url(&ports), "--advertise-client-urls", &client_url(&ports)]);

        let process = Process::start("etcd", command, &directory.path().join("etcd.log"))?;
        let mut etcd = Self { process, ports, directory };
        wait::until("etcd to serve", || {
            etcd.process.check_alive()?;
            Ok(etcd.ctl(&["--dial-timeout=2s", "--command-timeout=2s", "get", "health"]).ok())
        })?;
        Ok(etcd)
    }

    /// Returns the client URL.
    pub fn endpoint(&self) -> String {
        client_url(&self.ports)
    }

    /// Runs etcdctl against this etcd, and returns its standard output.
    pub fn ctl(&self, arguments: &[&str]) -> Result<String> {
        stdout(etcdctl().args(["--endpoints", &self.endpoint()]).args(arguments))
    }

    /// Writes any non-empty value, optionally with a lease from [`Self::grant`].
    pub fn put(&self, key: &str, value: &[u8], lease: Option<&str>) -> Result<()> {
        let input = self.directory.path().join("value");
        std::fs::write(&input, value)?;
        let mut command = etcdctl();
        command
            .args(["--endpoints", &self.endpoint(), "put", key])
            .args(lease.map(|id| format!("--lease={id}")));
        stdout(command.stdin(File::open(input)?)).map(drop)
    }

    /// Grants a lease, and returns its hexadecimal ID.
    pub fn grant(&self, ttl_seconds: u64) -> Result<String> {
        let output = self.ctl(&["lease", "grant", &ttl_seconds.to_string()])?;
        output
            .split_whitespace()
            .nth(1)
            .map(str::to_owned)
            .with_context(|| format!("no lease in {output:?}"))
    }

    /// Runs `etcdctl snapshot save`.
    pub fn save(&self, snapshot: &Path) -> Result<()> {
        self.ctl(&["snapshot", "save", &snapshot.to_string_lossy()]).map(drop)
    }

    /// Stops etcd, and keeps its data.
    pub fn stop(&mut self) -> Result<()> {
        self.process.terminate().map(drop)
    }

    /// Returns the path of `member/snap/db`, which is complete after [`Self::stop`].
    pub fn database(&self) -> PathBuf {
        self.directory.path().join("data/member/snap/db")
    }
}

fn member_flags(directory: &TempDir, ports: &Ports) -> [String; 4] {
    [
        "--name=test".to_owned(),
        format!("--data-dir={}", directory.path().join("data").display()),
        format!("--initial-cluster=test={}", peer_url(ports)),
        format!("--initial-advertise-peer-urls={}", peer_url(ports)),
    ]
}

fn client_url(ports: &Ports) -> String {
    format!("http://127.0.0.1:{}", ports.base)
}

fn peer_url(ports: &Ports) -> String {
    format!("http://127.0.0.1:{}", ports.base + 1)
}
