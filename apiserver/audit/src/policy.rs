//! The audit `Policy` (audit.k8s.io/v1), which sets the audit level of each request. The first matching rule wins.

use std::fmt;

use kuorum_schema::configuration::{self, ConfigDecodeError, StrictError};
use kuorum_schema::request::Attributes;
use kuorum_schema::yaml::YamlError;
use serde::Deserialize;

/// The supported `apiVersion`.
const VERSION: &str = "audit.k8s.io/v1";

/// The audit level. Each level includes everything that the previous one records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    None,
    Metadata,
    Request,
    RequestResponse,
}

impl Level {
    pub fn as_str(self) -> &'static str {
        match self {
            Level::None => "None",
            Level::Metadata => "Metadata",
            Level::Request => "Request",
            Level::RequestResponse => "RequestResponse",
        }
    }
}

/// The request stage at which an event is generated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    RequestReceived,
    /// The response headers have been sent. Only for long-running requests.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

impl Stage {
    const ALL: [Stage; 4] = [Stage::RequestReceived, Stage::ResponseStarted, Stage::ResponseComplete, Stage::Panic];

    pub fn as_str(self) -> &'static str {
        match self {
            Stage::RequestReceived => "RequestReceived",
            Stage::ResponseStarted => "ResponseStarted",
            Stage::ResponseComplete => "ResponseComplete",
            Stage::Panic => "Panic",
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A set of stages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stages(u8);

impl Stages {
    pub fn contains(self, stage: Stage) -> bool {
        self.0 & stage.bit() != 0
    }

    fn union(self, other: Stages) -> Stages {
        Stages(self.0 | other.0)
    }
}

/// The audit settings for one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditDecision {
    pub level: Level,
    pub omit_stages: Stages,
    pub omit_managed_fields: bool,
}

/// An error in loading a policy.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error("failed to read file path {path:?}: {source}")]
    Unreadable { path: std::path::PathBuf, source: std::io::Error },
    #[error("failed decoding: {0}")]
    Syntax(#[from] YamlError),
    #[error("failed decoding: {0}")]
    Decode(#[from] ConfigDecodeError),
    #[error("failed decoding: no kind {kind:?} is registered for version {version:?}: want Policy in {}", VERSION)]
    WrongKind { version: String, kind: String },
    #[error("loaded illegal policy with 0 rules")]
    NoRules,
    #[error("{0}")]
    Invalid(String),
}

/// A validated policy.
#[derive(Debug)]
pub struct Policy {
    rules: Vec<Rule>,
    /// The omitted stages for requests that match no rule.
    omit_stages: Stages,
}

#[derive(Debug)]
struct Rule {
    decision: AuditDecision,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    non_resource_urls: Vec<String>,
}

/// The wildcard that matches every API group.
const ANY_GROUP: &str = "*";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupResources {
    #[serde(default)]
    group: String,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PolicyFile {
    #[serde(default, rename = "apiVersion")]
    _api_version: String,
    #[serde(default, rename = "kind")]
    _kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: kuorum_schema::Value,
    #[serde(default)]
    rules: Vec<RawRule>,
    #[serde(default)]
    omit_stages: Vec<String>,
    #[serde(default)]
    omit_managed_fields: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawRule {
    #[serde(default)]
    level: String,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<GroupResources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<String>,
    omit_managed_fields: Option<bool>,
}

impl Policy {
    /// Loads and validates a policy file.
    pub fn load(path: &std::path::Path) -> Result<Self, PolicyError> {
        let text = std::fs::read(path).map_err(|source| PolicyError::Unreadable { path: path.to_owned(), source })?;
        Self::parse(&text)
    }

    /// Parses a policy. As in kube-apiserver, unknown fields are logged and ignored, because existing policies contain
    /// them.
    pub fn parse(text: &[u8]) -> Result<Self, PolicyError> {
        let file = configuration::File::parse(text)?;
        let (version, kind) = file.version_and_kind();
        if version != VERSION || !matches!(kind, "" | "Policy") {
            return Err(PolicyError::WrongKind { version: version.to_owned(), kind: kind.to_owned() });
        }

        let (file, unknown_fields) = file.decode::<PolicyFile>()?;
        if !unknown_fields.is_empty() {
            let parts = StrictError::join(&unknown_fields);
            tracing::warn!(parts, "ignoring unknown or duplicate fields in the audit policy");
        }
        if file.rules.is_empty() {
            return Err(PolicyError::NoRules);
        }

        let mut errors = ValidationErrors(Vec::new());
        let global = errors.stages(&file.omit_stages, "omitStages");
        let rules = file.rules.into_iter().enumerate();
        let rules = rules.map(|(index, rule)| {
            let field = format!("rules[{index}]");
            errors.validate_rule(&rule, &field);
            let level = errors.level(&rule.level, &format!("{field}.level"));
            let omit_stages = errors.stages(&rule.omit_stages, &format!("{field}.omitStages")).union(global);
            let omit_managed_fields = rule.omit_managed_fields.unwrap_or(file.omit_managed_fields);
            Rule {
                decision: AuditDecision { level, omit_stages, omit_managed_fields },
                users: rule.users,
                user_groups: rule.user_groups,
                verbs: rule.verbs,
                resources: rule.resources,
                namespaces: rule.namespaces,
                non_resource_urls: rule.non_resource_urls,
            }
        });

        let policy = Policy { rules: rules.collect(), omit_stages: global };
        match errors.0.len() {
            0 => Ok(policy),
            1 => Err(PolicyError::Invalid(errors.0.concat())),
            _ => Err(PolicyError::Invalid(format!("[{}]", errors.0.join(", ")))),
        }
    }

    /// Evaluates the policy for a request. Upstream: `EvaluatePolicyRule`.
    pub fn evaluate(&self, request: &Attributes<'_>) -> AuditDecision {
        match self.rules.iter().find(|rule| rule.matches(request)) {
            Some(rule) => rule.decision,
            None => AuditDecision { omit_stages: self.omit_stages, ..AuditDecision::default() },
        }
    }
}

fn has(list: &[String], text: &str) -> bool {
    list.iter().any(|item| item == text)
}

impl Rule {
    fn matches(&self, request: &Attributes<'_>) -> bool {
        if !self.users.is_empty() && !has(&self.users, &request.user.name) {
            return false;
        }
        if !self.user_groups.is_empty() && !request.user.groups.iter().any(|group| has(&self.user_groups, group)) {
            return false;
        }
        if !self.verbs.is_empty() && !has(&self.verbs, request.verb) {
            return false;
        }

        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return self.matches_resource(request);
        }
        if !self.non_resource_urls.is_empty() {
            return !request.is_resource && self.non_resource_urls.iter().any(|spec| path_matches(request.path, spec));
        }
        true
    }

    fn matches_resource(&self, request: &Attributes<'_>) -> bool {
        if !request.is_resource || (!self.namespaces.is_empty() && !has(&self.namespaces, request.namespace)) {
            return false;
        }
        self.resources.is_empty() || self.resources.iter().any(|resources| resources.matches(request))
    }
}

impl GroupResources {
    fn matches(&self, request: &Attributes<'_>) -> bool {
        if self.group != ANY_GROUP && self.group != request.group {
            return false;
        }
        if self.resources.is_empty() {
            return true;
        }
        if !self.resource_names.is_empty() && !has(&self.resource_names, request.name) {
            return false;
        }

        self.resources
            .iter()
            .any(|spec| resource_matches(spec, request.resource, request.subresource))
    }
}

/// Matches `pods`, `pods/log`, `*` (everything), `*/scale` (that subresource of any resource) or `pods/*` (pods and all
/// their subresources).
fn resource_matches(spec: &str, resource: &str, subresource: &str) -> bool {
    match spec.split_once('/') {
        None => spec == "*" || (subresource.is_empty() && spec == resource),
        Some((name, "*")) => name == resource,
        Some(("*", sub)) => !subresource.is_empty() && sub == subresource,
        Some((name, sub)) => name == resource && sub == subresource,
    }
}

fn path_matches(path: &str, spec: &str) -> bool {
    spec == "*" || spec == path || (spec.ends_with('*') && path.starts_with(spec.trim_end_matches('*')))
}

struct ValidationErrors(Vec<String>);

impl ValidationErrors {
    fn invalid(&mut self, field: &str, value: impl fmt::Debug, detail: &str) {
        self.0.push(format!("{field}: Invalid value: {value:?}: {detail}"));
    }

    fn level(&mut self, text: &str, field: &str) -> Level {
        let levels = [Level::None, Level::Metadata, Level::Request, Level::RequestResponse];
        match levels.iter().find(|level| level.as_str() == text) {
            Some(level) => *level,
            None if text.is_empty() => {
                self.0.push(format!("{field}: Required value"));
                Level::None
            }
            None => {
                let supported = levels.map(|level| format!("{:?}", level.as_str())).join(", ");
                self.0
                    .push(format!("{field}: Unsupported value: {text:?}: supported values: {supported}"));
                Level::None
            }
        }
    }

    fn stages(&mut self, texts: &[String], field: &str) -> Stages {
        let mut stages = Stages::default();
        for (index, text) in texts.iter().enumerate() {
            match Stage::ALL.iter().find(|stage| stage.as_str() == text) {
                Some(stage) => stages = stages.union(Stages(stage.bit())),
                None => {
                    let supported = Stage::ALL.map(Stage::as_str).join(",");
                    self.invalid(&format!("{field}[{index}]"), text, &format!("allowed stages are {supported}"));
                }
            }
        }
        stages
    }

    fn validate_rule(&mut self, rule: &RawRule, field: &str) {
        for (index, url) in rule.non_resource_urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let field = format!("{field}.nonResourceURLs[{index}]");
            if !url.starts_with('/') {
                self.invalid(&field, url, "non-resource URL rules must begin with a '/' character");
            }
            if url.find('*').is_some_and(|star| star + 1 < url.len()) {
                self.invalid(&field, url, "non-resource URL wildcards '*' must be the final character of the rule");
            }
        }

        for resources in &rule.resources {
            let group = resources.group.as_str();
            if !group.is_empty() && group != ANY_GROUP && !is_subdomain(group) {
                let detail = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
                self.invalid(&format!("{field}.resources.group"), &resources.group, detail);
            }
            if !resources.resource_names.is_empty() && resources.resources.is_empty() {
                let detail = "using resourceNames requires at least one resource";
                self.invalid(&format!("{field}.resources.resourceNames"), &resources.resource_names, detail);
            }
        }

        if !rule.non_resource_urls.is_empty() && (!rule.resources.is_empty() || !rule.namespaces.is_empty()) {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            self.invalid(&format!("{field}.nonResourceURLs"), &rule.non_resource_urls, detail);
        }
    }
}

fn is_subdomain(text: &str) -> bool {
    let label = |label: &str| {
        let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        label.starts_with(inner) && label.ends_with(inner) && label.chars().all(|c| inner(c) || c == '-')
    };
    text.len() <= 253 && text.split('.').all(label)
}

#[cfg(test)]
mod tests;
