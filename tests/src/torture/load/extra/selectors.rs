//! Changes a few objects, and lists and watches them with random selectors, beside watches of all of them. The values
//! are so few, and so often empty, that terms often contradict each other or select nothing.

use std::time::Duration;

use anyhow::Result;
use http::Method;
use kuorum_checker::selector::{Attribute, LABEL, Selector, Term};
use kuorum_checker::views::View;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use super::client::Client;
use super::reader::{self, Reader};

const NAMESPACES: [&str; 2] = ["selected-a", "selected-b"];
const NAMES: [&str; 3] = ["x", "y", "z"];
const NODES: [&str; 2] = ["node-1", "node-2"];
const LABELS: [&str; 2] = ["red", "blue"];
const TERMS_MAX: usize = 3;
const PAUSE: Duration = Duration::from_millis(100);
/// The range of `timeoutSeconds`. Most faults of these watches are in how they start.
const WATCH_SECONDS: std::ops::Range<u32> = 1..4;

/// A resource of the core group.
pub struct Resource {
    pub plural: &'static str,
    /// What its selectors can read.
    pub attributes: &'static [Attribute],
    /// Returns a new object without metadata, given the spec of a Pod.
    pub object: fn(Value) -> Value,
}

pub const PODS: Resource = Resource {
    plural: "pods",
    attributes: &[Attribute::Namespace, Attribute::Name, Attribute::Node, Attribute::Label],
    object: |spec| json!({"spec": spec}),
};

/// Writes and reads until `stop` changes, and then compares what was read.
pub async fn run(
    client: &Client,
    resource: &Resource,
    rng: &mut StdRng,
    mut stop: watch::Receiver<bool>,
) -> Result<()> {
    let reader = Reader::new(client, "/api/v1", resource.plural);
    let mut fork = || StdRng::seed_from_u64(rng.random());
    let work = async {
        tokio::try_join!(
            write(&reader, resource, fork()),
            sample(&reader, resource.attributes, fork()),
            follow(&reader, resource.attributes, fork()),
            follow(&reader, resource.attributes, fork()),
            follow(&reader, &[], fork()),
            follow(&reader, &[], fork()),
        )
    };

    let outcome = tokio::select! {
        failure = work => failure.map(drop),
        _ = stop.changed() => Ok(()),
    };
    reader::check(client, &[reader]);
    outcome
}

async fn write(reader: &Reader<'_>, resource: &Resource, mut rng: StdRng) -> Result<()> {
    let client = reader.client;
    for namespace in NAMESPACES {
        let namespace = json!({"metadata": {"name": namespace}});
        while !client
            .ensure(client.any_front_end(&mut rng), "/api/v1/namespaces", &namespace)
            .await
        {
            sleep(PAUSE).await;
        }
    }

    loop {
        sleep(PAUSE).await;
        let server = client.any_front_end(&mut rng);
        let namespace = pick(&NAMESPACES, &mut rng);
        let name = pick(&NAMES, &mut rng);
        let collection = reader.path(Some(namespace));
        let path = format!("{collection}/{name}");
        let label = rng.random_ratio(3, 4).then(|| value_of(Attribute::Label, &mut rng));

        let written = match rng.random_range(0..5) {
            0 => {
                let immediately = json!({"gracePeriodSeconds": 0});
                client.send(server, Method::DELETE, &path, &immediately).await;
                continue;
            }
            1 | 2 => {
                let patch = json!({"metadata": {"labels": {LABEL: label}}});
                client.succeed(server, Method::PATCH, &path, &patch).await
            }
            _ => {
                let node = value_of(Attribute::Node, &mut rng);
                let mut object =
                    (resource.object)(json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]}));
                object["metadata"] = json!({"name": name, "labels": label.map(|label| json!({LABEL: label}))});
                client.succeed(server, Method::POST, &collection, &object).await
            }
        };

        if let Some(response) = written {
            let terms = vec![Term::Equal(Attribute::Name, name)];
            reader.record_write(Selector { namespace: Some(namespace), terms }, &response.body)?;
        }
    }
}

/// Asks for one selection after another, both as a list and as initial events.
async fn sample(reader: &Reader<'_>, attributes: &[Attribute], mut rng: StdRng) -> Result<()> {
    loop {
        sleep(PAUSE).await;
        let selector = random_selector(attributes, &mut rng);
        list(reader, selector.clone(), &mut rng).await?;
        let server = reader.client.any_front_end(&mut rng);
        reader.sync(server, selector, WATCH_SECONDS.start).await?;
    }
}

/// Starts from a list or from initial events, and resumes on any front-end for a while.
async fn follow(reader: &Reader<'_>, attributes: &[Attribute], mut rng: StdRng) -> Result<()> {
    loop {
        sleep(PAUSE).await;
        let selector = random_selector(attributes, &mut rng);
        let Some(mut view) = start(reader, selector, &mut rng).await? else {
            continue;
        };

        while rng.random_ratio(2, 3) {
            let server = reader.client.any_front_end(&mut rng);
            let seconds = rng.random_range(WATCH_SECONDS);
            if let Ok(stream) = reader.resume(server, &mut view, seconds).await {
                reader.follow(&mut view, stream).await?;
            }
        }
    }
}

async fn start(reader: &Reader<'_>, selector: Selector, rng: &mut StdRng) -> Result<Option<View>> {
    if rng.random() {
        return list(reader, selector, rng).await;
    }

    let server = reader.client.any_front_end(rng);
    let Some((mut view, stream)) = reader.sync(server, selector, rng.random_range(WATCH_SECONDS)).await? else {
        return Ok(None);
    };
    reader.follow(&mut view, stream).await?;
    Ok(Some(view))
}

async fn list(reader: &Reader<'_>, selector: Selector, rng: &mut StdRng) -> Result<Option<View>> {
    let past = reader
        .client
        .recorder
        .newest_revision()
        .saturating_sub(rng.random_range(0..200))
        .max(1);
    let exact = format!("resourceVersion={past}&resourceVersionMatch=Exact");
    let query = pick(&["", "limit=2", "resourceVersion=0", exact.as_str()], rng);
    reader.list(reader.client.any_front_end(rng), selector, query).await
}

/// Returns a selector over `attributes`. Without any, it selects everything.
fn random_selector(attributes: &[Attribute], rng: &mut StdRng) -> Selector {
    if attributes.is_empty() {
        return Selector::default();
    }

    let namespace = rng.random_ratio(1, 3).then(|| pick(&NAMESPACES, rng));
    let count = rng.random_range(1..=TERMS_MAX);
    let terms = (0..count).map(|_| random_term(pick(attributes, rng), rng)).collect();
    Selector { namespace, terms }
}

fn random_term(attribute: Attribute, rng: &mut StdRng) -> Term {
    match (attribute, rng.random_range(0..6)) {
        (Attribute::Label, 0) => Term::HasLabel,
        (Attribute::Label, 1) => Term::LacksLabel,
        (_, 0..4) => Term::Equal(attribute, value_of(attribute, rng)),
        _ => Term::NotEqual(attribute, value_of(attribute, rng)),
    }
}

fn value_of(attribute: Attribute, rng: &mut StdRng) -> &'static str {
    match attribute {
        _ if rng.random_ratio(1, 4) => "",
        Attribute::Namespace => pick(&NAMESPACES, rng),
        Attribute::Name => pick(&NAMES, rng),
        Attribute::Node => pick(&NODES, rng),
        Attribute::Label => pick(&LABELS, rng),
    }
}

fn pick<T: Copy>(choices: &[T], rng: &mut StdRng) -> T {
    choices[rng.random_range(0..choices.len())]
}
