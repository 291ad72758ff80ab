//! Converts between the rules of a [`KeyFile`](super::KeyFile) and the text of the file.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_schema::text::{self, decode_base64};
use serde_json::{Value, json};

use super::{Entry, Rule};
use crate::config::file::{API_VERSION, ConfigFile, FileProvider, KIND};
use crate::config::{Algorithm, ResourcePattern};

#[derive(Clone, Copy)]
pub(super) enum Format {
    Yaml,
    Json,
}

impl Format {
    pub fn of(content: &[u8]) -> Self {
        match serde_json::from_slice::<Value>(&text::to_utf8_bytes(content)) {
            Ok(_) => Self::Json,
            Err(_) => Self::Yaml,
        }
    }

    pub fn write(self, rules: &[Rule]) -> String {
        match self {
            Self::Yaml => {
                let rules: String = rules.iter().map(rule_yaml).collect();
                format!("apiVersion: {API_VERSION}\nkind: {KIND}\nresources:\n{rules}")
            }
            Self::Json => {
                let rules: Vec<Value> = rules.iter().map(rule_json).collect();
                format!("{:#}\n", json!({"apiVersion": API_VERSION, "kind": KIND, "resources": rules}))
            }
        }
    }
}

/// Returns the rules of a file that has passed validation.
pub(super) fn rules_of(file: ConfigFile) -> Vec<Rule> {
    let rules = file.resources.into_iter().map(|rule| Rule {
        resources: rule.resources.iter().map(|text| ResourcePattern::parse(text)).collect(),
        entries: rule.providers.into_iter().flat_map(entries_of).collect(),
    });
    rules.collect()
}

fn entries_of(provider: FileProvider) -> Vec<Entry> {
    let FileProvider { aesgcm, aescbc, secretbox, identity, kms } = provider;
    let mut entries = Vec::from_iter(identity.map(|_| Entry::Identity).or(kms.map(Entry::Kms)));
    for (algorithm, provider) in
        [(Algorithm::AesGcm, aesgcm), (Algorithm::AesCbc, aescbc), (Algorithm::Secretbox, secretbox)]
    {
        for key in provider.into_iter().flat_map(|provider| provider.keys) {
            let secret = decode_base64(&key.secret).expect("validation has decoded the secret");
            entries.push(Entry::Key { algorithm, name: key.name, secret });
        }
    }
    entries
}

fn resources_json(rule: &Rule) -> Value {
    rule.resources.iter().map(ResourcePattern::to_string).collect()
}

fn rule_json(rule: &Rule) -> Value {
    let provider = |entry: &Entry| match entry {
        Entry::Identity => json!({"identity": {}}),
        Entry::Kms(kms) => json!({"kms": kms}),
        Entry::Key { algorithm, name, secret } => {
            json!({algorithm.field(): {"keys": [{"name": name, "secret": BASE64_STANDARD.encode(secret)}]}})
        }
    };
    json!({"resources": resources_json(rule), "providers": Vec::from_iter(rule.entries.iter().map(provider))})
}

/// Each key gets a line of its own, so that an operator retires it by deleting that line. Values are written as JSON,
/// which is valid YAML.
fn rule_yaml(rule: &Rule) -> String {
    let line = |entry: &Entry| match entry {
        Entry::Identity => "  - identity: {}\n".to_owned(),
        Entry::Kms(kms) => format!("  - kms: {}\n", json!(kms)),
        Entry::Key { algorithm, name, secret } => {
            let secret = json!(BASE64_STANDARD.encode(secret));
            format!("  - {}: {{keys: [{{name: {}, secret: {secret}}}]}}\n", algorithm.field(), json!(name))
        }
    };
    let providers: String = rule.entries.iter().map(line).collect();
    format!("- resources: {}\n  providers:\n{providers}", resources_json(rule))
}
