//! Finds the servers in Pods, in workloads with a Pod template, and in Lists of those.

use std::collections::BTreeMap;

use anyhow::Result;
use kuorum_schema::api::core_v1::{Container, Pod};
use kuorum_schema::{Value, yaml};

use super::shell;
use crate::check::report::Report;
use crate::check::report::Severity::NotChecked;
use crate::check::server::{Server, Word};
use crate::drop_in::Program;
use crate::settings;

/// Parses each document of a YAML stream.
pub fn parse(text: &str) -> Result<Vec<Value>> {
    yaml::split_documents(text)
        .into_iter()
        .map(|document| settings::parse_yaml(document.as_bytes()))
        .collect()
}

/// Returns an object's servers, and reports the containers that seem to run one in an unknown way.
pub fn servers(object: &Value, file: &str, report: &mut Report) -> Vec<Server> {
    if let Some(items) = object["items"].as_array() {
        return items.iter().flat_map(|item| servers(item, file, report)).collect();
    }

    let origin = match object["metadata"]["name"].as_str() {
        Some(name) => format!("{} {name} in {file}", object["kind"].as_str().unwrap_or("Pod")),
        None => file.to_owned(),
    };
    let template = &object["spec"]["template"];
    let pod = Pod::of(if template.is_set() { template } else { object });

    let mut all = Vec::new();
    for container in pod.spec().containers().iter() {
        let found = servers_of_container(container, &origin);
        if let Some(program) = suggested_program(container).filter(|_| found.is_empty()) {
            let message =
                format!("{origin}, because the command of {:?} is not understood: use --pid", container.name());
            report.add(NotChecked, program.name(), message);
        }
        all.extend(found);
    }
    all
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
