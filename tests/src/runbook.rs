//! Extracts the commands of the manual's runbooks, and runs them on a local [`Cluster`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, anyhow, bail};

use crate::cluster::{Cluster, Stopped};
use crate::kubectl::Kubectl;
use crate::{paths, script, wait};

/// The cluster token for a restore.
pub const TOKEN: &str = "restore-1";

/// The commands of one code block.
pub type Step = Vec<String>;

/// Returns the `console` blocks under a `##` heading of a page in `docs/operations`. Fails unless there are `N`, so
/// that no step is added without a test.
pub fn steps<const N: usize>(page: &str, heading: &str) -> Result<[Step; N]> {
    let text = fs::read_to_string(paths::repository().join("docs/operations").join(page))?;
    let section = text.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let section = section.with_context(|| format!("{page} has no section {heading:?}"))?;
    let blocks: Vec<Step> = section.split("```console\n").skip(1).map(commands).collect();
    blocks
        .try_into()
        .map_err(|blocks: Vec<Step>| anyhow!("{heading:?} has {} code blocks, not {N}", blocks.len()))
}

/// Returns the lines with a prompt, up to the end of the block. The others are output.
fn commands(block: &str) -> Step {
    let block = block.split("```").next().unwrap_or_default().replace("\\\n", " ");
    block
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix("$ "))
        .map(str::to_owned)
        .collect()
}

/// An operator's shell. It has the runbooks' variables, and stands in for `systemctl`.
pub struct Operator<'a> {
    cluster: &'a Cluster,
    kubectl: Kubectl,
    variables: BTreeMap<String, String>,
    stopped: RefCell<BTreeMap<String, Stopped<'a>>>,
    /// The processes that this shell has started again.
    started: RefCell<BTreeMap<String, Stopped<'a>>>,
}

impl<'a> Operator<'a> {
    /// Creates a shell for a running cluster.
    pub fn new(cluster: &'a Cluster) -> Result<Self> {
        let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
        let mut operator = Self {
            cluster,
            kubectl,
            variables: BTreeMap::new(),
            stopped: RefCell::default(),
            started: RefCell::default(),
        };

        for (variable, file) in [
            ("KUORUM_CACERT", "pki/store/ca.crt"),
            ("KUORUM_CERT", "pki/store/operator.crt"),
            ("KUORUM_KEY", "pki/store/operator.key"),
            ("KUBECONFIG", "kubeconfig-1"),
            ("PKI_DIR", "pki"),
            ("SNAPSHOT", "backup.db"),
        ] {
            operator.set(variable, cluster.dir().join(file).display());
        }

        let peers: Vec<String> = cluster
            .store_names()
            .iter()
            .zip(cluster.peer_urls())
            .map(|(name, url)| format!("{name}={url}"))
            .collect();
        operator.set("INITIAL_CLUSTER", peers.join(","));
        operator.set("TOKEN", TOKEN);
        operator.set("KUORUM_ENDPOINTS", cluster.endpoints().join(","));

        let bin = cluster.dir().join("bin");
        fs::create_dir(&bin)?;
        std::os::unix::fs::symlink(paths::kuorum().canonicalize()?, bin.join("kuorum"))?;
        std::os::unix::fs::symlink(find_program(operator.kubectl.program())?, bin.join("kubectl"))?;
        operator.set("PATH", format!("{}:{}", bin.display(), env::var("PATH")?));
        Ok(operator)
    }

    /// Sets a variable for the following commands.
    pub fn set(&mut self, variable: &str, value: impl ToString) {
        self.variables.insert(variable.to_owned(), value.to_string());
    }

    /// Returns kubectl for the first front-end.
    pub fn kubectl(&self) -> &Kubectl {
        &self.kubectl
    }

    /// Runs a step for the member `name`, and returns the output.
    pub fn run(&self, step: &Step, name: &str) -> Result<String> {
        step.iter().map(|command| self.execute(command, name)).collect()
    }

    /// Runs a step for each member in turn.
    pub fn run_on_all(&self, step: &Step) -> Result<()> {
        self.cluster
            .store_names()
            .iter()
            .try_for_each(|name| self.run(step, name).map(drop))
    }

    fn execute(&self, command: &str, name: &str) -> Result<String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        match words[..] {
            ["systemctl", verb, "\"kuorum-storage@$NAME\""] => self.systemctl(verb, name).map(|()| String::new()),
            ["systemctl", ..] => bail!("unsupported: {command}"),
            // An operator repeats a check until it passes.
            ["kuorum", "ctl", "health", ..] | ["kubectl", "get", "--raw", "/readyz"] => {
                wait::until(command, || Ok(self.shell(command, name).ok()))
            }
            _ => self.shell(command, name),
        }
    }

    /// Runs a command once, and returns its output. A failure has the output in its message.
    pub fn shell(&self, command: &str, name: &str) -> Result<String> {
        let mut shell = Command::new("bash");
        shell
            .args(["-euo", "pipefail", "-c", command])
            .current_dir(self.cluster.dir())
            .envs(&self.variables);
        script::run(command, shell.env("NAME", name).env("DATA_DIR", self.cluster.dir().join(name)))
    }

    /// Stops, starts or restarts a member or front-end. It stops by SIGKILL, which a runbook must also survive.
    /// Like systemd, it does not wait until the process is usable.
    pub fn systemctl(&self, verb: &str, name: &str) -> Result<()> {
        let mut stopped = self.stopped.borrow_mut();
        if matches!(verb, "stop" | "restart") && !stopped.contains_key(name) {
            // A process that has exited by itself no longer has a command line to read.
            let process = match self.started.borrow_mut().remove(name) {
                Some(process) => self.cluster.crash(name).unwrap_or(process),
                None => self.cluster.crash(name)?,
            };
            stopped.insert(name.to_owned(), process);
        }

        match verb {
            "stop" => Ok(()),
            "start" | "restart" => {
                let Some(process) = stopped.remove(name) else { return Ok(()) };
                process.spawn()?;
                self.started.borrow_mut().insert(name.to_owned(), process);
                Ok(())
            }
            _ => bail!("unsupported: systemctl {verb}"),
        }
    }

    /// Stops a process, and replaces text in the flags of its next start.
    pub fn reconfigure(&self, name: &str, old: &str, new: &str) -> Result<()> {
        self.systemctl("stop", name)?;
        self.stopped
            .borrow_mut()
            .get_mut(name)
            .context("a stopped process")?
            .replace_in_arguments(old, new);
        Ok(())
    }
}

/// Resolves a program name through `PATH`. A path is returned as it is.
pub(crate) fn find_program(program: &Path) -> Result<std::path::PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .map(|directory| directory.join(program))
        .find(|candidate| candidate.is_file());
    found.with_context(|| format!("{} is not on PATH", program.display()))
}
