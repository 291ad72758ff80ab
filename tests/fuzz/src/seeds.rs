//! Builds seed corpora from the requests and responses that the scenarios in `tests/oracle` recorded from a real
//! server.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use kuorum_schema::Value;
use kuorum_schema::yaml;

use crate::with_object;

const HERE: &str = env!("CARGO_MANIFEST_DIR");
/// Larger seeds slow the fuzzer down without adding coverage.
const SEED_BYTES_MAX: usize = 4096;

/// A recorded request with its response.
pub struct Step {
    /// The step's YAML source in the scenario.
    pub text: String,
    /// The request's percent-encoded query string.
    pub query: String,
    pub content_type: String,
    pub body: Vec<u8>,
    /// The response object or, if the request was rejected, the scenario's previous response object.
    pub object: Value,
}

impl Step {
    /// Returns a seed for [`object`](crate::object) if the request was a patch of this content type.
    pub fn patch(&self, content_type: &str) -> Option<Vec<u8>> {
        if !self.content_type.starts_with(content_type) {
            return None;
        }
        with_object(&self.object, &self.body)
    }
}

/// Fills a target's corpus with the seeds that `input` derives from the recorded steps.
pub fn add_recorded_seeds(target: &str, mut input: impl FnMut(&Step) -> Option<Vec<u8>>) {
    let steps = scenarios().into_iter().flat_map(|scenario| steps(&scenario));
    write(target, steps.filter_map(|(name, step)| Some((name, input(&step)?))));
}

/// Adds seeds that the target generated itself to its corpus.
pub fn add_generated_seeds(target: &str, seeds: impl IntoIterator<Item = Vec<u8>>) {
    write(target, seeds.into_iter().enumerate().map(|(at, seed)| (format!("own-{at}"), seed)));
}

fn write(target: &str, seeds: impl Iterator<Item = (String, Vec<u8>)>) {
    let corpus = Path::new(HERE).join("corpus").join(target);
    fs::create_dir_all(&corpus).expect("the corpus can be written");
    let mut known = HashSet::new();
    for (name, seed) in seeds {
        if seed.len() <= SEED_BYTES_MAX && known.insert(seed.clone()) {
            fs::write(corpus.join(name), seed).expect("the corpus can be written");
        }
    }
}

fn scenarios() -> Vec<PathBuf> {
    let directory = fs::read_dir(Path::new(HERE).join("../oracle/scenarios")).expect("the scenarios are there");
    let mut files: Vec<PathBuf> = directory.filter_map(|entry| Some(entry.ok()?.path())).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    files
}

/// Returns the steps of a scenario, each with a file name for its seed.
fn steps(scenario: &Path) -> Vec<(String, Step)> {
    let read = |path: &Path| fs::read_to_string(path).expect("a scenario has its answers beside it");
    // Replace the placeholder with a valid timestamp so that the object decodes.
    let answers = read(&scenario.with_extension("answers.json")).replace("<time>", "2020-01-02T03:04:05.000000Z");
    let answers: Vec<Value> = serde_json::from_str(&answers).expect("answers are JSON");
    let scenario_text = read(scenario).replace("{ns}", "ns");
    let (_, texts) = scenario_text.split_once("steps:\n- do: ").expect("a scenario has steps");
    let name = scenario.file_stem().unwrap_or_default().display();
    let mut object = Value::Null;
    let mut steps = Vec::new();

    for (at, (text, mut answer)) in texts.split("\n- do: ").zip(answers).enumerate() {
        if answer["body"]["kind"] != "Status" {
            object = answer["body"].take();
        }
        steps.extend(step(text, &object).map(|step| (format!("{name}-{at}"), step)));
    }
    steps
}

fn step(text: &str, object: &Value) -> Option<Step> {
    let text = format!("do: {}\n", text.replace("\n  ", "\n"));
    let request = yaml::to_json(text.as_bytes()).ok()?.value;
    let (_, query) = request["do"].as_str()?.split_once('?').unwrap_or_default();
    let body = match &request["body"] {
        Value::Null => Vec::new(),
        Value::String(text) => text.clone().into_string().into_bytes(),
        other => other.to_string().into_bytes(),
    };

    let content_type = request["headers"]["Content-Type"].as_str().unwrap_or_default().to_owned();
    Some(Step {
        query: query.to_owned(),
        content_type,
        body,
        object: object.clone(),
        text,
    })
}
