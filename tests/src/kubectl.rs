//! Finds and runs the kubectl versions installed on this machine.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{paths, wait};

/// The search runs several programs, so each test does it once.
static NEWEST: LazyLock<Option<(PathBuf, (u32, u32))>> =
    LazyLock::new(|| find_installed().into_iter().max_by_key(|(_, version)| *version));

/// The result of a kubectl command.
pub struct Outcome {
    /// The exit code, or -1 after a signal.
    pub code: i32,
    /// What it has printed to stdout.
    pub stdout: String,
    /// What it has printed to stderr.
    pub stderr: String,
}

/// A kubectl binary bound to a kubeconfig.
#[derive(Clone, Debug)]
pub struct Kubectl {
    program: PathBuf,
    kubeconfig: PathBuf,
    /// Major and minor version.
    pub version: (u32, u32),
    cache: PathBuf,
}

impl Kubectl {
    /// Returns the newest kubectl on `PATH` or in the Google Cloud SDK.
    pub fn newest(kubeconfig: &Path) -> Result<Self> {
        let (program, version) = NEWEST.clone().context("no kubectl on PATH: deploy/scripts/setup test")?;
        Ok(Self::new(program, version, kubeconfig))
    }

    /// Returns Debian's kubectl, which is years older than the server, like those that users often have.
    pub fn oldest(kubeconfig: &Path) -> Option<Self> {
        let program = paths::tools().join("debian-kubectl/usr/bin/kubectl");
        let version = version(&program)?;
        Some(Self::new(program, version, kubeconfig))
    }

    /// Returns the path of the executable.
    pub fn program(&self) -> &Path {
        &self.program
    }

    fn new(program: PathBuf, version: (u32, u32), kubeconfig: &Path) -> Self {
        println!("kubectl {}.{}: {}", version.0, version.1, program.display());
        // Discovery is cached by host and port, and ports are reused, so every test needs its own cache.
        let cache = kubeconfig.with_extension(format!("cache-{}-{}", version.0, version.1));
        Self {
            program,
            kubeconfig: kubeconfig.to_path_buf(),
            version,
            cache,
        }
    }

    /// Returns the same kubectl with another kubeconfig.
    pub fn with_kubeconfig(&self, kubeconfig: &Path) -> Self {
        Self { kubeconfig: kubeconfig.to_path_buf(), ..self.clone() }
    }

    /// Builds a command with the kubeconfig set.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .arg("--cache-dir")
            .arg(&self.cache)
            .args(arguments)
            .env_remove("KUBECONFIG")
            .stdin(Stdio::null());
        command
    }

    /// Runs kubectl, expects success and returns stdout.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        let Outcome { code, stdout: out, stderr: err } = self.try_run(arguments)?;
        if code != 0 {
            bail!("kubectl {} exited with {code}: {}{}", arguments.join(" "), err, out);
        }
        Ok(out)
    }

    /// Runs kubectl, expects failure and returns stderr.
    pub fn fails(&self, arguments: &[&str]) -> Result<String> {
        let Outcome { code, stdout: out, stderr: err } = self.try_run(arguments)?;
        if code == 0 {
            bail!("kubectl {} should have failed, but printed: {out}", arguments.join(" "));
        }
        Ok(err)
    }

    /// Runs kubectl without expecting success or failure.
    pub fn try_run(&self, arguments: &[&str]) -> Result<Outcome> {
        let output = self.command(arguments).output().context("start kubectl")?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Outcome {
            code: output.status.code().unwrap_or(-1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        })
    }

    /// Runs kubectl with `-o json` and parses the output.
    pub fn json(&self, arguments: &[&str]) -> Result<Value> {
        let mut all = arguments.to_vec();
        all.extend(["-o", "json"]);
        let out = self.run(&all)?;
        serde_json::from_str(&out).with_context(|| format!("kubectl {}: {out}", all.join(" ")))
    }

    /// Creates a namespace, and waits for the ServiceAccount that its pods need.
    pub fn create_namespace(&self, name: &str) -> Result<()> {
        self.run(&["create", "namespace", name])?;
        let get = ["get", "serviceaccount", "default", "--namespace", name];
        wait::until(format!("the ServiceAccount of {name}"), || Ok(self.run(&get).ok().map(drop)))
    }

    /// Runs `kubectl apply` with `arguments` that name CRDs, waits until they are served, and returns them.
    pub fn apply_crds(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        let applied = self.json(&[&["apply"], arguments].concat())?;
        let crds = applied["items"].as_array().cloned().unwrap_or_else(|| vec![applied]);
        self.wait_until_served(&crds)?;
        Ok(crds)
    }

    /// Waits until discovery has the resource of each CRD in the versions that are to be served, and in no other.
    pub(crate) fn wait_until_served(&self, crds: &[Value]) -> Result<()> {
        let text = |value: &Value| value.as_str().map(str::to_owned).context("not a CRD");
        for spec in crds.iter().map(|crd| &crd["spec"]) {
            let entry = format!(r#""name":{}"#, spec["names"]["plural"]);
            for version in spec["versions"].as_array().context("not a CRD")? {
                let path = format!("/apis/{}/{}", text(&spec["group"])?, text(&version["name"])?);
                wait::until(format!("the change of {path}"), || {
                    let is_served = self.run(&["get", "--raw", &path]).is_ok_and(|list| list.contains(&entry));
                    Ok((version["served"] == is_served).then_some(()))
                })?;
            }
        }
        Ok(())
    }

    /// Starts kubectl in the background, with its output in `log`.
    pub fn spawn(&self, arguments: &[&str], log: &Path) -> Result<KubectlProcess> {
        let out = std::fs::File::create(log)?;
        let child = self
            .command(arguments)
            .stdout(out.try_clone()?)
            .stderr(out)
            .spawn()
            .context("start kubectl")?;
        Ok(KubectlProcess { child, log: log.to_path_buf() })
    }

    /// Runs `phase` while writing over new connections, and fails if one of those writes does.
    pub fn while_writing(&self, phase: impl FnOnce() -> Result<()>) -> Result<()> {
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| self.write_until(&is_done));
            let result = phase();
            is_done.store(true, Ordering::Relaxed);
            println!("{} writes", writer.join().expect("the writer does not panic")?);
            result
        })
    }

    fn write_until(&self, is_done: &AtomicBool) -> Result<usize> {
        let mut count = 0;
        while count == 0 || !is_done.load(Ordering::Relaxed) {
            count += 1;
            self.run(&["annotate", "--overwrite", "namespace", "default", &format!("count={count}")])?;
        }
        Ok(count)
    }
}

/// A background kubectl process, which is killed when dropped.
pub struct KubectlProcess {
    child: Child,
    log: PathBuf,
}

impl KubectlProcess {
    /// Returns all output so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns `Some` once the process has exited.
    pub fn poll_exit(&mut self) -> Result<Option<()>> {
        Ok(self.child.try_wait()?.map(drop))
    }
}

impl Drop for KubectlProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn find_installed() -> Vec<(PathBuf, (u32, u32))> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
    // Google's package ships several kubectl versions behind a dispatcher.
    directories.push("/usr/lib/google-cloud-sdk/bin".into());
    directories.push(paths::tools().join("debian-kubectl/usr/bin"));

    let mut found = Vec::new();
    let mut seen = HashSet::new();
    for directory in directories {
        let Ok(entries) = std::fs::read_dir(&directory) else { continue };
        // Starting kubectl takes 100 ms, so only the highest `kubectl.1.N` is queried for its version.
        let minor = |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix("kubectl.1.")?.parse::<u32>().ok();
        let numbered = entries.flatten().map(|entry| entry.path()).filter(|path| minor(path).is_some());
        for program in numbered.max_by_key(minor).into_iter().chain([directory.join("kubectl")]) {
            if program.canonicalize().is_ok_and(|file| seen.insert(file)) {
                found.extend(version(&program).map(|version| (program, version)));
            }
        }
    }
    found
}

fn version(program: &Path) -> Option<(u32, u32)> {
    let output = Command::new(program)
        .args(["version", "--client", "-o", "json"])
        .output()
        .ok()?;
    let report: Value = serde_json::from_slice(&output.stdout).ok()?;
    let number = |key: &str| {
        let text = report["clientVersion"][key].as_str()?;
        text.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().ok()
    };

    // Skip the dispatcher, which runs a different version depending on the server.
    let dispatcher = report["clientVersion"]["gitVersion"]
        .as_str()
        .is_some_and(|text| text.contains("dispatcher"));
    (!dispatcher).then_some(())?;
    Some((number("major")?, number("minor")?))
}
