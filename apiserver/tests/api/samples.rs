//! A valid object of every kind that can be stored.

use kuorum_schema::yaml;
use serde_json::Value;

/// The recorded life of a kind starts with an object to create.
const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/oracle/scenarios");

/// Objects of the kinds that have no recorded life.
const MORE_SAMPLES: &str = include_str!("samples.yaml");

/// An object to create, and where.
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

pub fn samples() -> Vec<Sample> {
    let mut steps = Vec::new();
    for entry in std::fs::read_dir(SCENARIOS).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.starts_with("kind-") && name.ends_with(".yaml") {
            // To Kubernetes, as in YAML 1.1, a bare `n` is false; to the recorder it was a text.
            let text = std::fs::read_to_string(&path).unwrap().replace(": n,", ": 'n',");
            let scenario = yaml::to_json(text.as_bytes()).unwrap().value;
            let created =
                |step: &&Value| step["do"].as_str().is_some_and(|d| d.starts_with("POST") && !d.contains('?'));
            steps.push(scenario["steps"].as_array().unwrap().iter().find(created).unwrap().clone());
        }
    }
    steps.extend(yaml::to_json(MORE_SAMPLES.as_bytes()).unwrap().value.as_array().unwrap().iter().cloned());
    let concrete =
        |step: Value| -> Value { serde_json::from_str(&step.to_string().replace("{ns}", "default")).unwrap() };
    let sample = |step: Value| Sample {
        collection: step["do"].as_str().unwrap().strip_prefix("POST ").unwrap().to_owned(),
        object: step["body"].clone(),
    };
    steps.into_iter().map(concrete).map(sample).collect()
}
