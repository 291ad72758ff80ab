//! Parses `PodSecurityConfiguration`: the default policy for namespaces without labels, and the exemptions.

use anyhow::bail;
use kuorum_schema::Value;
use kuorum_schema::names::{is_dns1123_label, is_dns1123_subdomain};
use serde::Deserialize;

use super::policy::{PREFIX, Policy};
use crate::settings;

const VERSIONS: [(&str, &str); 3] = [
    ("pod-security.admission.config.k8s.io/v1", "PodSecurityConfiguration"),
    ("pod-security.admission.config.k8s.io/v1beta1", "PodSecurityConfiguration"),
    ("pod-security.admission.config.k8s.io/v1alpha1", "PodSecurityConfiguration"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodSecurityConfiguration {
    /// Keyed by `enforce`, `enforce-version` and so on.
    defaults: std::collections::BTreeMap<String, String>,
    exemptions: Exemptions,
}

/// The users, runtime classes and namespaces whose pods are not evaluated.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exemptions {
    pub usernames: Vec<String>,
    pub runtime_classes: Vec<String>,
    pub namespaces: Vec<String>,
}

/// Parses the plugin's configuration. Without one, the default level is privileged and nothing is exempt.
pub fn parse(settings: Option<&Value>) -> anyhow::Result<(Policy, Exemptions)> {
    let PodSecurityConfiguration { defaults, exemptions } = settings::decode_strict(settings, &VERSIONS)?;
    const KEYS: [&str; 6] = ["enforce", "enforce-version", "audit", "audit-version", "warn", "warn-version"];

    if let Some(unknown) = defaults.keys().find(|key| !KEYS.contains(&key.as_str())) {
        bail!("unknown field \"defaults.{unknown}\"");
    }

    let default_for = |label: &str| label.strip_prefix(PREFIX).and_then(|key| defaults.get(key)).map(String::as_str);
    let non_empty_default = |label: &str| default_for(label).filter(|value| !value.is_empty());
    let (policy, errors) = Policy::PRIVILEGED.with_labels(non_empty_default);
    if let Some(error) = errors.first() {
        let key = error.label.strip_prefix(PREFIX).unwrap_or_default();
        bail!("defaults.{key}: Invalid value: {:?}: {}", error.value, error.reason);
    }

    for (list, name) in [
        (&exemptions.usernames, "usernames"),
        (&exemptions.runtime_classes, "runtimeClasses"),
        (&exemptions.namespaces, "namespaces"),
    ] {
        for (index, entry) in list.iter().enumerate() {
            if entry.is_empty() {
                bail!("exemptions.{name}[{index}]: Invalid value: \"\": must not be empty");
            }
            if list[..index].contains(entry) {
                bail!("exemptions.{name}[{index}]: Duplicate value: {entry:?}");
            }
        }
    }

    let namespace = exemptions.namespaces.iter().find(|name| !is_dns1123_label(name));
    let runtime_class = exemptions.runtime_classes.iter().find(|name| !is_dns1123_subdomain(name));
    if let Some(name) = namespace.or(runtime_class) {
        bail!("exemptions: {name:?} is not a valid name");
    }
    Ok((policy, exemptions))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    fn parse_v1(mut settings: Value) -> anyhow::Result<(Policy, Exemptions)> {
        settings["apiVersion"] = json!("pod-security.admission.config.k8s.io/v1");
        settings["kind"] = json!("PodSecurityConfiguration");
        parse(Some(&settings))
    }

    #[test]
    fn defaults_and_exemptions() {
        assert!(parse(None).unwrap().0.is_privileged());
        let (policy, exemptions) = parse_v1(json!({
            "defaults": {"enforce": "baseline", "enforce-version": "v1.30", "warn": "restricted", "audit": ""},
            "exemptions": {"usernames": ["u"], "namespaces": ["kube-system"], "runtimeClasses": []},
        }))
        .unwrap();
        assert_eq!(
            (policy.enforce.to_string().as_str(), policy.warn.to_string().as_str()),
            ("baseline:v1.30", "restricted:latest")
        );
        assert_eq!(
            (exemptions.usernames, exemptions.namespaces),
            (vec!["u".to_owned()], vec!["kube-system".to_owned()])
        );
    }

    #[test]
    fn invalid_configuration_is_reported() {
        let cases = [
            (
                json!({"defaults": {"enforce": "Baseline"}}),
                "defaults.enforce: Invalid value: \"Baseline\": must be one of",
            ),
            (json!({"defaults": {"warn-version": "1.2"}}), "defaults.warn-version: Invalid value"),
            (json!({"defaults": {"enforces": "baseline"}}), "unknown field \"defaults.enforces\""),
            (json!({"exemptions": {"users": []}}), "unknown field \"exemptions.users\""),
            (json!({"exemptions": {"namespaces": ["a", "a"]}}), "exemptions.namespaces[1]: Duplicate value: \"a\""),
        ];

        for (settings, part) in cases {
            let reason = parse_v1(settings).unwrap_err().to_string();
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "{apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration,
            defaults: {enforce: baseline}, exemptions: {usernames: [a], runtimeClasses: [a], namespaces: [a]}}";
        assert_fields_have_effects(&shape::<PodSecurityConfiguration>(), &[example], |settings| {
            let plugin = parse(Some(settings)).ok()?;
            Some(format!("{:?}", plugin))
        });
    }
}
