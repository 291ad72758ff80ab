//! A valid object of every kind that can be stored.

use std::net::IpAddr;
use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_kinds::builtin::GROUP_VERSIONS;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::features::Features;
use kuorum_schema::yaml;

use crate::harness::without_service_accounts;

/// The oracle scenarios. Each `kind-*` scenario starts by creating a valid object.
const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/oracle/scenarios");

/// Objects for the kinds that have no scenario.
const MORE_SAMPLES: &str = include_str!("samples.yaml");

/// An object and the collection to create it in.
pub struct Sample {
    pub collection: String,
    pub object: Value,
}

impl Sample {
    pub fn text(&self, key: &str) -> &str {
        self.object[key].as_str().unwrap()
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.collection, self.object["metadata"]["name"].as_str().unwrap())
    }
}

/// Returns a configuration that serves every kind and version of its release.
pub fn serving_every_kind() -> Config {
    let gates = GROUP_VERSIONS
        .iter()
        .flat_map(|version| version.kinds)
        .filter_map(|descriptor| descriptor.gate);
    let with_requirements = gates.flat_map(|gate| gate.requires().iter().copied().chain([gate]));
    let feature_gates = with_requirements.map(|gate| format!("{gate}=true")).collect();
    Config {
        feature_gates,
        runtime_config: vec!["api/all=true".to_owned()],
        ..without_service_accounts()
    }
}

/// Returns the stored kinds that are available under `features`, each with a valid object.
pub fn stored_kinds(features: Features) -> Vec<(Arc<Kind>, Value)> {
    let registry = Registry::serving(features, &|_| true).unwrap();
    let samples = samples();
    let with_sample = |kind: &Arc<Kind>| {
        let name = (kind.api_version.as_str(), kind.descriptor.kind);
        let sample = samples
            .iter()
            .find(|sample| (sample.text("apiVersion"), sample.text("kind")) == name);
        (kind.clone(), sample.unwrap_or_else(|| panic!("{name:?} has no sample")).object.clone())
    };

    registry
        .iter()
        .filter(|kind| kind.descriptor.is_stored())
        .map(with_sample)
        .collect()
}

pub fn samples() -> Vec<Sample> {
    let mut steps = Vec::new();
    for entry in std::fs::read_dir(SCENARIOS).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.starts_with("kind-") && name.ends_with(".yaml") {
            // Kubernetes parses a bare `n` as false (YAML 1.1), but the recorder parsed it as a string.
            let text = std::fs::read_to_string(&path).unwrap().replace(": n,", ": 'n',");
            let scenario = yaml::to_json(text.as_bytes()).unwrap().value;
            let created =
                |step: &&Value| step["do"].as_str().is_some_and(|d| d.starts_with("POST") && !d.contains('?'));
            steps.push(scenario["steps"].as_array().unwrap().iter().find(created).unwrap().clone());
        }
    }

    steps.extend(
        yaml::to_json(MORE_SAMPLES.as_bytes())
            .unwrap()
            .value
            .as_array()
            .unwrap()
            .iter()
            .cloned(),
    );

    let concrete =
        |step: Value| -> Value { serde_json::from_str(&step.to_string().replace("{ns}", "default")).unwrap() };
    let sample = |step: Value| Sample {
        collection: step["do"].as_str().unwrap().strip_prefix("POST ").unwrap().to_owned(),
        object: step["body"].clone(),
    };
    let mut samples: Vec<Sample> = steps.into_iter().map(concrete).map(sample).collect();
    samples.extend(in_other_versions(&samples));
    samples
}

/// Converts the samples to the versions that have none.
fn in_other_versions(samples: &[Sample]) -> Vec<Sample> {
    let registry = Registry::builtin().unwrap();
    let sample_of = |kind: &Kind| {
        let name = (kind.api_version.as_str(), kind.descriptor.kind);
        samples
            .iter()
            .find(|sample| (sample.text("apiVersion"), sample.text("kind")) == name)
    };

    let convert = |kind: &Arc<Kind>| {
        let mut versions = registry.iter().filter(|other| other.storage_prefix == kind.storage_prefix);
        let (other, sample) = versions.find_map(|other| Some((other, sample_of(other)?)))?;
        let mut object = sample.object.clone();
        kind.convert_for_field_manager(other, &mut object);

        // All versions share one namespace of names.
        if let Some(name) = object["metadata"]["name"]
            .as_str()
            .filter(|name| name.parse::<IpAddr>().is_err())
        {
            object["metadata"]["name"] = format!("{name}-{}", kind.descriptor.version).into();
        }

        Some(Sample {
            collection: sample.collection.replace(&other.api_version, &kind.api_version),
            object,
        })
    };

    registry
        .iter()
        .filter(|kind| sample_of(kind).is_none())
        .filter_map(convert)
        .collect()
}
