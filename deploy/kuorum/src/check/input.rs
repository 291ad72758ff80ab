//! Reads the command lines of kube-apiserver and etcd from static Pod manifests and text files.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, Pod};

use crate::drop_in::Program;
use crate::settings::{self, Environment};

/// How a server is started.
#[derive(Debug)]
pub struct Server {
    pub program: Program,
    /// Without the program.
    pub arguments: Vec<String>,
    pub env: Environment,
    /// The variables whose values only the kubelet knows.
    pub unknown_variables: Vec<String>,
    /// The minor version in the tag of its image.
    pub minor_version: Option<u32>,
}

/// Returns the servers of a file, or of the manifests in a directory.
pub fn read(path: &Path) -> Result<Vec<Server>> {
    let name = path.display();
    let mut servers = Vec::new();
    if path.is_dir() {
        let entries = std::fs::read_dir(path).with_context(|| format!("read {name}"))?;
        let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        files.sort();
        // The kubelet skips hidden files too.
        let is_hidden = |file: &Path| file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        for file in files.iter().filter(|file| file.is_file() && !is_hidden(file)) {
            servers.extend(from_manifest(&settings::read_map(file)?.into()));
        }
    } else {
        let content = settings::read_bounded(path)?;
        let text = String::from_utf8_lossy(&kuorum_schema::text::to_utf8_bytes(&content)).into_owned();
        match settings::parse_yaml(text.as_bytes()) {
            Ok(manifest) if manifest["kind"].is_set() => servers = from_manifest(&manifest),
            Err(error) if text.contains("kind:") => return Err(error.context(format!("{name} is not YAML"))),
            _ => servers.push(from_text(&text).with_context(|| name.to_string())?),
        }
    }
    ensure!(!servers.is_empty(), "{name} has no Pod that runs kube-apiserver or etcd");
    Ok(servers)
}

fn from_manifest(manifest: &Value) -> Vec<Server> {
    Pod::of(manifest).spec().containers().iter().filter_map(from_container).collect()
}

fn from_container(container: &Container) -> Option<Server> {
    let (mut env, mut unknown_variables) = (Environment::new(), Vec::new());
    let mut words: Vec<String> = container.command().iter().chain(container.args()).map(str::to_owned).collect();
    // A script of a shell may start the server.
    if let [_, option, script] = &words[..]
        && option == "-c"
    {
        words = shlex::split(script)?;
    }
    for variable in container.env() {
        if variable.value_from().present().is_some() {
            unknown_variables.push(variable.name().to_owned());
            continue;
        }
        env.insert(variable.name().to_owned(), variable.value().into());
        let reference = format!("$({})", variable.name());
        words.iter_mut().for_each(|word| *word = word.replace(&reference, variable.value()));
    }
    let (repository, tag) = container.image().split('@').next()?.rsplit_once(':').unwrap_or((container.image(), ""));
    if container.command().is_empty() {
        words.insert(0, repository.to_owned());
    }
    let minor_version = tag.strip_prefix("v1.").and_then(|rest| rest.split('.').next()?.parse().ok());
    Some(Server { env, unknown_variables, minor_version, ..from_words(words).ok()? })
}

/// Reads a command line with a shell's quoting, which may be the `ExecStart` of a systemd unit. Flags without a program
/// are those of kube-apiserver.
fn from_text(text: &str) -> Result<Server> {
    let text = text.replace("\r\n", "\n").replace("\\\n", " ");
    let line = text.lines().find_map(|line| line.strip_prefix("ExecStart=").filter(|command| !command.is_empty()));
    let mut words = shlex::split(line.unwrap_or(&text)).context("a quotation mark is not closed")?;
    if words.first().is_some_and(|first| first.starts_with("--")) {
        words.insert(0, Program::KubeApiserver.name().to_owned());
    }
    from_words(words)
}

/// Skips the words before the program, such as `exec` or `go-runner`.
pub fn from_words(mut words: Vec<String>) -> Result<Server> {
    let program = |(at, word): (usize, &String)| {
        Some((at, Program::from_argv0(word.as_ref()).filter(|_| !word.starts_with('-'))?))
    };
    let Some((position, program)) = words.iter().enumerate().find_map(program) else {
        bail!("this is neither a manifest nor a command line of kube-apiserver or etcd");
    };
    let arguments = words.split_off(position + 1);
    Ok(Server { program, arguments, env: Environment::new(), unknown_variables: Vec::new(), minor_version: None })
}
