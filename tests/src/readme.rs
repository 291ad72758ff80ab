//! Runs the first commands of the README and the manual as a reader would type them, in a directory that stands for the
//! checkout.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::kubectl::Kubectl;
use crate::runbook::{self, Step, find_program};
use crate::{paths, script};

/// Returns the `console` blocks under a heading of the README. Fails unless there are `N`.
pub fn steps<const N: usize>(heading: &str) -> Result<[Step; N]> {
    runbook::steps("../../README.md", heading)
}

/// A reader's terminal, after installing kuorum. It remembers the variables that commands export.
pub struct Terminal {
    root: TempDir,
    exports: Vec<String>,
}

impl Terminal {
    /// Creates a home directory with kuorum and kubectl, and the parts of a checkout that the commands use.
    pub fn new() -> Result<Self> {
        let root = tempfile::Builder::new().prefix("kuorum-readme-").tempdir()?;
        for directory in ["bin", "deploy"] {
            fs::create_dir(root.path().join(directory))?;
        }

        symlink(paths::kuorum().canonicalize()?, root.path().join("bin/kuorum"))?;
        symlink(paths::repository().join("deploy/local"), root.path().join("deploy/local"))?;
        let kubectl = find_program(Kubectl::newest(Path::new("unused"))?.program())?;
        symlink(kubectl, root.path().join("bin/kubectl"))?;
        Ok(Self { root, exports: Vec::new() })
    }

    /// Returns the working directory, which is also the home directory.
    pub fn dir(&self) -> &Path {
        self.root.path()
    }

    /// Builds a shell command that has only the variables of a new terminal, and those exported since.
    pub fn command(&self, line: &str) -> Command {
        let path = format!("{}:{}", self.dir().join("bin").display(), env::var("PATH").unwrap_or_default());
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", &format!("{}\n{line}", self.exports.join("\n"))]);
        shell
            .current_dir(self.dir())
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.dir());
        shell
    }

    /// Runs one line, and returns its output.
    pub fn run(&mut self, line: &str) -> Result<String> {
        if line.starts_with("export ") {
            self.exports.push(line.to_owned());
        }
        if !line.contains(" ctl recover ") {
            return script::run(line, &mut self.command(line));
        }

        // The command asks, and only a terminal may answer.
        script::run(
            line,
            self.command(r#"echo y | script --quiet --return --command "$LINE" /dev/null"#)
                .env("LINE", line),
        )
    }

    /// Runs the lines of a step, and returns their output.
    pub fn run_all(&mut self, lines: &[String]) -> Result<String> {
        lines.iter().map(|line| self.run(line)).collect()
    }

    /// Follows the page "Undo" on the cluster that this terminal points at.
    pub fn undo(&mut self) -> Result<()> {
        let [mistake, recover, _] = runbook::steps("undo.md", "Recover a namespace")?;
        let [history] = runbook::steps("undo.md", "The history of an object")?;
        let [usage] = runbook::steps("undo.md", "Who fills the store")?;
        let output = self.run_all(&[mistake, recover, history, usage].concat())?;
        for expected in ["Continue?", "kubectl-create", "MOST WRITTEN OBJECT"] {
            ensure!(output.contains(expected), "no {expected:?} in {output}");
        }
        self.run("kubectl get deployment web -n shop").map(drop)
    }
}
