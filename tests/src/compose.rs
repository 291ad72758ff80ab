//! Runs `deploy/compose.yaml` on the local Docker engine under a unique project name.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::ports::Ports;
use crate::readme::Terminal;
use crate::{paths, script, wait};

/// A Compose project, which is removed with its volumes when dropped.
pub struct Compose {
    /// A terminal in which `docker compose -f deploy/compose.yaml` refers to this project.
    pub terminal: Terminal,
    project: String,
    _ports: Ports,
}

/// Returns the reason why Docker is unavailable, or `None` if it is available.
pub fn unavailable_reason() -> Option<String> {
    match Command::new("docker")
        .args(["version", "--format", "{{.Server.Version}}"])
        .output()
    {
        Err(error) => Some(format!("no docker command ({error})")),
        Ok(output) if !output.status.success() => {
            let text = String::from_utf8_lossy(&output.stderr);
            Some(format!("Docker engine is unreachable ({})", text.lines().next().unwrap_or_default()))
        }
        Ok(_) => None,
    }
}

/// Returns a configuration directory with which `docker compose` works: the user's, or that of the test tools.
fn docker_config() -> Result<PathBuf> {
    let home = env::var_os("HOME").unwrap_or_default();
    let own = env::var_os("DOCKER_CONFIG").map_or_else(|| Path::new(&home).join(".docker"), PathBuf::from);
    let has_compose = |config: &PathBuf| {
        let version = Command::new("docker")
            .args(["compose", "version"])
            .env("DOCKER_CONFIG", config)
            .output();
        version.is_ok_and(|output| output.status.success())
    };
    let found = [own, paths::tools().join("compose")].into_iter().find(has_compose);
    found.context("`docker compose` is missing; run deploy/scripts/setup test")
}

impl Compose {
    /// Builds the image from the binary under test, and prepares a checkout without `deploy/out`. It starts nothing.
    pub fn prepare() -> Result<Self> {
        let deploy = paths::repository().join("deploy");
        // Pull the base images if possible. Without a registry, build them locally under the same names.
        if !["debian:bookworm-slim", "haproxy:2.6"]
            .iter()
            .all(|image| find_or_pull_image(image))
        {
            script::run("make-base-images", &mut Command::new(deploy.join("docker/make-base-images")))?;
        }

        let mut build = Command::new(deploy.join("docker/build"));
        script::run("deploy/docker/build", build.env("KUORUM_BIN", paths::kuorum()))?;

        let mut terminal = Terminal::new()?;
        // These are copies, because `deploy/out` gets the owner of the checkout.
        terminal.run(&format!("cp -r '{0}/compose.yaml' '{0}/docker' '{0}/monitoring' deploy", deploy.display()))?;
        for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "KUORUM_IMAGE"] {
            if let Ok(value) = env::var(name) {
                terminal.run(&format!("export {name}='{value}'"))?;
            }
        }

        let ports = Ports::reserve()?;
        let project = format!("kuorumtest{}-{}", std::process::id(), ports.base);
        terminal.run(&format!("export DOCKER_CONFIG='{}'", docker_config()?.display()))?;
        terminal.run(&format!("export COMPOSE_PROJECT_NAME={project} KUORUM_PORT={}", ports.base))?;
        Ok(Self { terminal, project, _ports: ports })
    }

    /// Runs `docker compose` on this project.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        script::run(&format!("compose {}", arguments.join(" ")), self.command().args(arguments))
    }

    fn command(&self) -> Command {
        let mut command = self.terminal.command(r#"exec docker compose -f deploy/compose.yaml "$@""#);
        // The first argument of `bash -c` is `$0`.
        command.arg("bash");
        command
    }

    /// Returns the kubeconfig that points at the load balancer.
    pub fn kubeconfig(&self) -> PathBuf {
        self.terminal.dir().join("deploy/out/kubeconfig")
    }

    /// The id of a service's container.
    pub fn container(&self, service: &str) -> Result<String> {
        let output = self.command().args(["ps", "-q", service]).output()?;
        let id = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        ensure!(!id.is_empty(), "{service} has no container: {}", String::from_utf8_lossy(&output.stderr));
        Ok(id)
    }

    /// The full name of a volume.
    pub fn volume(&self, name: &str) -> String {
        format!("{}_{name}", self.project)
    }

    /// The network that all containers share.
    pub fn network(&self) -> String {
        format!("{}_default", self.project)
    }

    /// Runs `kuorum ctl -w json` with the operator's certificate in a container on the cluster's network.
    pub fn ctl(&self, arguments: &[&str]) -> Result<serde_json::Value> {
        let operator = format!("{}:/operator:ro", self.terminal.dir().join("deploy/out/operator").display());
        let image = env::var("KUORUM_IMAGE").unwrap_or_else(|_| "kuorum:latest".to_owned());
        let mut docker = Command::new("docker");
        docker.args(["run", "--rm", "--user", "0", "--network", &self.network(), "-v", &operator, &image, "ctl"]);
        docker.args(["--cacert=/operator/ca.crt", "--cert=/operator/operator.crt", "--key=/operator/operator.key"]);
        docker.arg("--endpoints=https://store-1:2379,https://store-2:2379,https://store-3:2379");

        let output = docker.args(["--write-out", "json"]).args(arguments).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&text).with_context(|| {
            format!("kuorum ctl {}: {text}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// The leader's service name.
    pub fn leader(&self) -> Result<String> {
        wait::until("a leader", || {
            let status = self.ctl(&["status"]).unwrap_or_default();
            let members = status.as_array().into_iter().flatten().map(|entry| &entry["Status"]);
            let leader = members
                .clone()
                .map(|member| member["leader"].as_u64().unwrap_or(0))
                .max()
                .unwrap_or(0);
            let mut leading = members.filter(|member| leader != 0 && member["member"]["ID"] == leader);
            Ok(leading
                .next()
                .and_then(|member| member["member"]["name"].as_str())
                .map(str::to_owned))
        })
    }
}

fn find_or_pull_image(image: &str) -> bool {
    let inspected = Command::new("docker").args(["image", "inspect", image]).output();
    inspected.is_ok_and(|output| output.status.success())
        || Command::new("docker")
            .args(["pull", "-q", image])
            .output()
            .is_ok_and(|output| output.status.success())
}

impl Drop for Compose {
    fn drop(&mut self) {
        if std::thread::panicking() || env::var_os("KUORUM_KEEP").is_some() {
            let _ = self.run(&["ps", "-a"]);
            let _ = self.run(&["logs", "--no-color", "--tail", "15"]);
        }
        if let Err(error) = self.run(&["--profile", "*", "down", "-v", "--timeout", "5"]) {
            println!("{error:#}");
        }
    }
}
