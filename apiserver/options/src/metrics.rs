//! Flags that limit what `/metrics` shows. Upstream: `Options` in `component-base/metrics`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use kuorum_schema::yaml::source::{self, Content, Entry};

use crate::ConfigError;

/// `Default` is every flag's default.
#[derive(Args, Clone, Debug, Default)]
pub struct MetricsOptions {
    /// The values that a metric's label may have, as `metric,label=value,value`. Others are shown as `unexpected`.
    /// Repeat the flag for each label, or put each in double quotes and separate them with commas.
    #[arg(long, value_name = "RULE", help_heading = "Metrics")]
    pub allow_metric_labels: Vec<String>,
    /// The rules of --allow-metric-labels as a YAML file, with lines such as `metric,label: value,value`.
    #[arg(long, value_name = "FILE", help_heading = "Metrics")]
    pub allow_metric_labels_manifest: Option<PathBuf>,
    /// Metrics that are not served.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = "Metrics")]
    pub disabled_metrics: Vec<String>,
}

/// The allowed values of one metric's labels, by label.
pub type AllowedLabels = BTreeMap<String, BTreeSet<String>>;

/// The allowed values of labels, by metric.
#[derive(Debug, Default, PartialEq)]
pub struct AllowLists(pub BTreeMap<String, AllowedLabels>);

impl MetricsOptions {
    /// Validates what needs no file.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.allow_metric_labels_manifest.is_some() && !self.allow_metric_labels.is_empty() {
            let reason = "cannot be used with --allow-metric-labels".to_owned();
            return Err(ConfigError::Invalid { flag: "allow-metric-labels-manifest", reason });
        }
        self.allow_lists_of_flag()?;
        Ok(())
    }

    /// Returns the allow lists of the manifest or the flag.
    pub fn load_allow_lists(&self) -> Result<AllowLists, ConfigError> {
        match &self.allow_metric_labels_manifest {
            Some(path) => AllowLists::read_manifest(path)
                .with_context(|| path.display().to_string())
                .map_err(ConfigError::load("allow-metric-labels-manifest")),
            None => self.allow_lists_of_flag(),
        }
    }

    fn allow_lists_of_flag(&self) -> Result<AllowLists, ConfigError> {
        AllowLists::parse_flag(&self.allow_metric_labels).map_err(ConfigError::load("allow-metric-labels"))
    }
}

impl AllowLists {
    fn parse_flag(occurrences: &[String]) -> anyhow::Result<Self> {
        let mut lists = AllowLists::default();
        for rule in occurrences.iter().flat_map(|occurrence| split_rules(occurrence)) {
            match rule.split_once('=') {
                Some((key, values)) if !values.contains('=') => lists.insert(key, values)?,
                _ => bail!("{rule:?} is not one rule of the form metric,label=value,value"),
            }
        }
        Ok(lists)
    }

    fn read_manifest(path: &Path) -> anyhow::Result<Self> {
        Self::parse_manifest(&std::fs::read(path)?)
    }

    fn parse_manifest(yaml: &[u8]) -> anyhow::Result<Self> {
        let entries = match source::read(yaml)?.map(|root| root.content) {
            None => Vec::new(),
            Some(Content::Map(entries)) => entries,
            Some(_) => bail!("expected a map with entries such as `metric,label: value,value`"),
        };

        let mut lists = AllowLists::default();
        for Entry { key, line, value } in entries {
            let values = match value.content {
                Content::Scalar { text, .. } => text,
                Content::Null => String::new(),
                _ => bail!("line {line}: expected an entry such as `metric,label: value,value`"),
            };
            lists.insert(&key, &values).with_context(|| format!("line {line}"))?;
        }
        Ok(lists)
    }

    /// Replaces any earlier rule for the same label.
    fn insert(&mut self, key: &str, values: &str) -> anyhow::Result<()> {
        let (metric, label) = key.split_once(',').unwrap_or((key, ""));
        if !is_name(metric) || !is_name(label) {
            bail!("{key:?} is not of the form metric,label");
        }

        // An empty item counts, because a label may be empty. A block scalar may have a value on each line.
        let values = values.split(',').flat_map(|item| item.trim().split('\n'));
        let values = values.map(|value| value.trim().to_owned()).collect();
        self.0.entry(metric.to_owned()).or_default().insert(label.to_owned(), values);
        Ok(())
    }
}

/// pflag reads several pairs as a line of CSV. Every key has a comma, so each of them must then be quoted.
fn split_rules(occurrence: &str) -> impl Iterator<Item = &str> {
    occurrence.trim_matches('"').split("\",\"")
}

fn is_name(text: &str) -> bool {
    let is_name_character = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | ':');
    !text.is_empty() && text.chars().all(is_name_character)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::messages::with_causes;

    use super::*;

    fn flag(occurrences: &[&str]) -> Result<AllowLists, String> {
        let occurrences: Vec<String> = occurrences.iter().map(|text| (*text).to_owned()).collect();
        AllowLists::parse_flag(&occurrences).map_err(|error| with_causes(&error))
    }

    fn manifest(yaml: &str) -> Result<AllowLists, String> {
        AllowLists::parse_manifest(yaml.as_bytes()).map_err(|error| with_causes(&error))
    }

    #[test]
    fn all_spellings_give_the_same_lists() {
        let repeated = flag(&["a,code=500", "a,code=200,201", "\"a,verb=\"", "b,size=1.30"]).unwrap();
        assert_eq!(Vec::from_iter(&repeated.0["a"]["code"]), ["200", "201"]);
        assert_eq!(Vec::from_iter(&repeated.0["a"]["verb"]), [""]);

        assert_eq!(flag(&[r#""a,code=200,201","a,verb=","b,size=1.30""#]).unwrap(), repeated);
        assert_eq!(manifest("\"a,code\": \"200,201\"\na,verb:\nb,size: 1.30").unwrap(), repeated);
    }

    #[test]
    fn white_space_hides_no_value() {
        let expected = flag(&["a,code=200,404"]).unwrap();
        assert_eq!(flag(&["a,code= 200, 404\r"]).unwrap(), expected);
        for values in ["200, 404", "|\n  200,404\n", ">-\n  200,\n  404", "|\n  200,\n  404\n", "|\n  200\n  404\n"] {
            assert_eq!(manifest(&format!("a,code: {values}")).unwrap(), expected, "{values}");
        }
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for (result, problem) in [
            (flag(&["a,code"]), "is not one rule"),
            (flag(&["a,code=200,b,code=200"]), "is not one rule"),
            (flag(&["a=200"]), "\"a\" is not of the form metric,label"),
            (flag(&["a,b,c=200"]), "is not of the form metric,label"),
            (manifest("a,b: c\na, b: c"), "line 2: \"a, b\" is not of the form"),
            (manifest("allowListMapping:\n  a,b: c"), "line 1: expected an entry"),
            (manifest("- a"), "expected a map"),
        ] {
            let error = result.unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn the_manifest_must_exist_and_excludes_the_flag() {
        let mut options = MetricsOptions {
            allow_metric_labels_manifest: Some("/missing.yaml".into()),
            ..MetricsOptions::default()
        };
        let error = options.load_allow_lists().unwrap_err().to_string();
        assert!(error.starts_with("--allow-metric-labels-manifest: /missing.yaml: No such file"), "{error}");

        options.allow_metric_labels = vec!["a,b=c".to_owned()];
        let error = options.validate().unwrap_err().to_string();
        assert!(error.contains("cannot be used with --allow-metric-labels"), "{error}");
    }
}
