//! Finds the servers in Pods, in workloads with a Pod template, and in Lists of those.

use std::collections::BTreeMap;

use kuorum_schema::api::core_v1::{Container, Pod};
use kuorum_schema::yaml::{self, YamlError};
use kuorum_schema::{Value, catalog, codec};

use super::shell;
use crate::check::report::Severity::{Blocker, NotChecked, Warning};
use crate::check::report::{INPUT, Report};
use crate::check::server::{Server, Word};
use crate::drop_in::Program;

/// The kinds that are a Pod or have a template for one.
const WORKLOADS: [&str; 6] = ["Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"];

/// What can be read of a file with manifests.
#[derive(Default)]
pub struct Manifests {
    pub objects: Vec<Value>,
    /// A message for each key that is repeated.
    repeated_keys: Vec<String>,
    /// Why the rest of the file cannot be read. The kubelet runs the first document regardless.
    pub error: Option<YamlError>,
}

impl Manifests {
    /// Reads JSON, or each document of a YAML stream. As in the kubelet, a repeated key is no error.
    /// Upstream: `tryDecodeSinglePod`.
    pub fn parse(text: &str) -> Self {
        if let Some(manifests) = Self::parse_json(text.as_bytes()) {
            return manifests;
        }

        let mut manifests = Self::default();
        for document in yaml::documents(text.as_bytes()) {
            match document {
                Ok(document) if document.value.is_object() => {
                    manifests.objects.push(document.value);
                    manifests.repeated_keys.extend(document.duplicates);
                }
                Ok(_) => {}
                Err(error) => manifests.error = Some(error),
            }
        }
        manifests
    }

    /// JSON has escapes that YAML lacks, and Go merges its repeated objects, whereas in YAML the last one counts.
    fn parse_json(json: &[u8]) -> Option<Self> {
        let object = codec::parse(json).ok().filter(Value::is_object)?;
        if object["kind"] != "Pod" {
            return Some(Self { objects: vec![object], ..Self::default() });
        }

        let mut pod = codec::decode_json(json, &*catalog().kind("", "v1", "Pod")?).ok()?;
        pod.strict_errors.retain(|error| error.starts_with("duplicate field"));
        Some(Self {
            objects: vec![pod.value],
            repeated_keys: pod.strict_errors,
            error: None,
        })
    }

    /// Returns the servers of all objects, and warns of the repeated keys in a server's file.
    pub fn servers(&self, file: &str, report: &mut Report) -> Vec<Server> {
        let found: Vec<Server> = self.objects.iter().flat_map(|object| servers(object, file, report)).collect();
        if !found.is_empty() {
            for key in &self.repeated_keys {
                report.add(
                    Warning,
                    INPUT,
                    format!("{file} repeats a key, and was read as the kubelet reads it: {key}"),
                );
            }
        }
        found
    }
}

/// Whether a text that does not parse was meant to be a manifest.
pub fn resembles_manifest(text: &str) -> bool {
    let words = text.replace(['"', '\'', ' '], "");
    ["kind:", "apiVersion:", "containers:"].iter().any(|key| words.contains(key))
}

/// Returns an object's servers, and reports the containers that seem to run one in an unknown way.
fn servers(object: &Value, file: &str, report: &mut Report) -> Vec<Server> {
    if let Some(items) = object["items"].as_array() {
        return items.iter().flat_map(|item| servers(item, file, report)).collect();
    }

    let origin = match object["metadata"]["name"].as_str() {
        Some(name) => format!("{} {name} in {file}", object["kind"].as_str().unwrap_or("Pod")),
        None => file.to_owned(),
    };
    let template = &object["spec"]["template"];
    let pod = if template.is_set() { template } else { object };

    let earlier_findings = report.findings.len();
    let mut all = Vec::new();
    for written in pod["spec"]["containers"].as_array().into_iter().flatten() {
        let mut quoted = written.clone();
        let unquoted = quote_texts(&mut quoted);
        let container = Container::of(&quoted);
        let found = servers_of_container(container, &origin);

        if let Some(server) = found.first() {
            // kubeadm writes the command first.
            if object.get("apiVersion").is_some() && container.name().is_empty() && container.image().is_empty() {
                let message = format!("{origin} ends before the name and the image of its container: is it cut off?");
                report.add(Blocker, server.program.name(), message);
            }
            for text in unquoted {
                let message = format!("{origin}: put `{text}` in quotes, because YAML does not read it as a string");
                report.add(Blocker, server.program.name(), message);
            }
        } else if let Some(program) = suggested_program(container) {
            let message =
                format!("{origin}, because the command of {:?} is not understood: use --pid", container.name());
            report.add(NotChecked, program.name(), message);
        }
        all.extend(found);
    }

    let is_unmentioned = all.is_empty() && report.findings.len() == earlier_findings;
    let file_name = file.rsplit('/').next().unwrap_or(file);
    if is_unmentioned && is_cut_off(object, Pod::of(pod)) && mentions_server(&format!("{file_name} {object}")) {
        let message = format!("{origin} may describe a server, but has no container with an image: is it cut off?");
        report.add(Blocker, INPUT, message);
    }
    all
}

/// Whether an object begins like a workload, and ends before it names an image. Any beginning of a manifest is YAML.
fn is_cut_off(object: &Value, pod: &Pod) -> bool {
    let kind = object["kind"].as_str().unwrap_or_default();
    let is_manifest = !kind.is_empty() || object.get("apiVersion").is_some();
    let has_image = pod.spec().containers().iter().any(|container| !container.image().is_empty());
    is_manifest && WORKLOADS.iter().any(|workload| workload.starts_with(kind)) && !has_image
}

pub fn mentions_server(text: &str) -> bool {
    text.contains("apiserver") || text.contains("etcd")
}

/// Turns a container's arguments and variables into the strings that were meant, and returns those that were none.
/// Without quotes, `- 443` is a number and `- --prefix=oidc:` a map, and the kubelet rejects the Pod.
fn quote_texts(container: &mut Value) -> Vec<String> {
    let mut unquoted = Vec::new();
    let mut quote = |value: &mut Value| {
        if !value.is_null() && value.as_str().is_none() {
            let text = as_written(value);
            *value = text.clone().into();
            unquoted.push(text);
        }
    };

    for list in ["command", "args"] {
        let items = container.get_mut(list).and_then(Value::as_array_mut);
        items.into_iter().flatten().for_each(&mut quote);
    }
    let variables = container.get_mut("env").and_then(Value::as_array_mut);
    let values = variables.into_iter().flatten().filter_map(|variable| variable.get_mut("value"));
    values.for_each(quote);
    unquoted
}

fn as_written(value: &Value) -> String {
    match value.as_object().and_then(|map| map.iter().next()) {
        Some((key, value)) if value.is_null() => format!("{key}:"),
        Some((key, value)) => format!("{key}: {}", as_written(value)),
        None => value.as_str().map_or_else(|| value.to_string(), str::to_owned),
    }
}

fn servers_of_container(container: &Container, origin: &str) -> Vec<Server> {
    let variables = Variables::of(container);
    let (image_name, tag) = name_and_tag(container.image());

    let mut words: Vec<Word> = container
        .command()
        .iter()
        .chain(container.args())
        .map(|text| variables.expand(text))
        .collect();
    // An image's entry point is taken to have the image's name.
    if container.command().is_empty() && words.first().is_none_or(|word| word.flag_name().is_some()) {
        words.insert(0, Word::literal(image_name));
    }

    let mut servers = shell::servers_of_command(&words, origin);
    for server in &mut servers {
        server.minor_version = tag.strip_prefix("v1.").and_then(|rest| rest.split('.').next()?.parse().ok());
        for (name, value) in &variables.values {
            server.inherit(name, value.as_deref());
        }
        if variables.has_others {
            server.may_inherit_from("envFrom");
        }
    }
    servers
}

/// Returns the program that a container's name, image or command mentions.
fn suggested_program(container: &Container) -> Option<Program> {
    let (image_name, _) = name_and_tag(container.image());
    let command = container
        .command()
        .iter()
        .chain(container.args())
        .flat_map(str::split_whitespace);
    let mut names = [container.name(), image_name]
        .into_iter()
        .chain(command.filter(|word| !word.contains('=')));
    names.find_map(|name| Program::from_argv0(name.as_ref()))
}

/// Returns `etcd` and `3.6` for `example.com:5000/etcd:3.6@sha256:…`.
fn name_and_tag(image: &str) -> (&str, &str) {
    let reference = image.split('@').next().unwrap_or(image);
    let name = reference.rsplit('/').next().unwrap_or(reference);
    name.split_once(':').unwrap_or((name, ""))
}

/// A container's environment.
struct Variables {
    /// `None` is a value that only the kubelet knows.
    values: BTreeMap<String, Option<String>>,
    /// Whether `envFrom` adds variables.
    has_others: bool,
}

impl Variables {
    fn of(container: &Container) -> Self {
        let mut variables = Variables {
            values: BTreeMap::new(),
            has_others: !container.env_from().is_empty(),
        };
        for variable in container.env() {
            let value = variables.expand(variable.value());
            let is_known = variable.value_from().present().is_none() && !value.is_unresolved;
            variables
                .values
                .insert(variable.name().to_owned(), is_known.then_some(value.text));
        }
        variables
    }

    /// Replaces `$(NAME)`. An undefined name is unresolved, because the kubelet also defines variables for Services.
    fn expand(&self, text: &str) -> Word {
        Word::expand(text, "$(", ')', |name| self.values.get(name)?.clone())
    }
}
