//! The suite's sandbox: PID, mount and network namespaces that end with the process that created them. However that
//! process exits, the kernel cleans up all servers, interfaces and files.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};

/// The environment variable that marks the process inside the sandbox.
const INSIDE: &str = "KUORUM_TORTURE_INSIDE";

/// Returns whether this process runs inside the sandbox.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Checks that this machine supports the sandbox.
///
/// # Errors
/// The reason why it does not.
pub fn check() -> Result<()> {
    ensure!(cfg!(target_os = "linux"), "this is not Linux");
    ensure!(std::fs::metadata("/proc/self")?.uid() == 0, "only root can create network namespaces");
    for (tool, package) in [("unshare", "util-linux"), ("ip", "iproute2"), ("nft", "nftables")] {
        ensure!(find_program(tool).is_some(), "{tool} is missing (package {package})");
    }

    let mut trial = unshare_command();
    trial.args(["sh", "-c", "ip link add torture0 type bridge && nft add table inet torture"]);
    let mut child = trial
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut text = String::new();
    child.stderr.take().context("stderr")?.read_to_string(&mut text)?;

    let status = child.wait()?;
    ensure!(status.success(), "the kernel does not allow namespaces, bridges or nftables: {}", text.trim());
    Ok(())
}

/// Re-executes this program with the same arguments inside a new sandbox, and returns its exit status.
///
/// # Errors
/// If the program cannot be started.
pub fn reexec(variables: &[(&str, String)]) -> Result<ExitStatus> {
    let mut command = unshare_command();
    command
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1");
    command.envs(variables.iter().map(|(name, value)| (name, value)));
    command.status().context("start in namespaces")
}

/// Builds the `unshare` command. It is killed when this thread exits, which kills every process in the sandbox.
fn unshare_command() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare", "--net", "--pid", "--fork", "--kill-child=KILL"]);
    command.args(["--mount", "--propagation", "private", "--mount-proc"]);
    command.env("PATH", search_path());
    command
}

/// Returns `PATH` extended with the sbin directories.
fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin:/sbin");
    path
}

/// Looks up a program in the search path.
pub fn find_program(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&search_path())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Runs a tool to completion and returns its stdout.
///
/// # Errors
/// The tool's output, if it fails.
pub fn run_tool(arguments: &[&str], input: Option<&str>) -> Result<String> {
    use std::io::Write;
    let (program, rest) = arguments.split_first().context("no program")?;
    let program = find_program(program).with_context(|| format!("{program} is missing"))?;
    let mut command = Command::new(program);
    command
        .args(rest)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().context("stdin")?;
    stdin.write_all(input.unwrap_or_default().as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{}: {text}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(text)
}

/// Mounts a size-limited tmpfs.
///
/// # Errors
/// If the mount fails.
pub fn mount_tmpfs(directory: &Path, megabytes: u64) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    let size = format!("size={megabytes}m");
    let path = directory.display().to_string();
    run_tool(&["mount", "-t", "tmpfs", "-o", &size, "torture", &path], None).map(drop)
}
