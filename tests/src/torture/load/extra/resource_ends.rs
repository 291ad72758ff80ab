//! Creates a CRD, changes it and deletes it again, under a watcher of each version on each front-end.
//!
//! No watch may go past an event without delivering it. A fault may end one early, and once the CRD is gone, nothing
//! tells its client of the remaining deletions. So the last round, which has no faults, must deliver all of them.

use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::{try_join, try_join_all};
use http::Method;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_checker::selector::{LABEL, Selector};
use kuorum_checker::views::View;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::reader::{self, Reader};
use crate::torture::load::stream::{EventStream, Refusal};
use crate::torture::recorder::Counter;
use crate::torture::relay::{Relay, Shape};

const GROUP: &str = "torture.example.com";
const PLURAL: &str = "widgets";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.torture.example.com";
/// The first is stored, and the second needs the webhook.
const VERSIONS: [&str; 2] = ["v1", "v2"];
const OBJECTS: usize = 20;
const PATCHES: usize = 10;
/// In each direction, so that events still wait for their conversion when the CRD goes.
const WEBHOOK_DELAY: Duration = Duration::from_millis(20);
/// A round that a fault holds up is given up after this time, and the next one clears away its CRD.
const ROUND_MAX: Duration = Duration::from_secs(10);
const LAST_ROUND_MAX: Duration = Duration::from_secs(60);
/// Longer than any round.
const WATCH_SECONDS: u32 = 120;
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Faults and a change of the CRD may end watches at any time.
    Disturbed,
    /// Only the CRD's deletion ends them.
    Calm,
}

/// Runs rounds until `stop` changes, and then a calm one.
pub async fn run(client: &Client, address: &str, rng: &mut StdRng, mut stop: watch::Receiver<bool>) -> Result<()> {
    while timeout(PAUSE, stop.changed()).await.is_err() {
        tokio::select! {
            outcome = run_round(client, address, Round::Disturbed, rng) => outcome?,
            _ = stop.changed() => break,
        }
    }
    run_round(client, address, Round::Calm, rng).await
}

async fn run_round(client: &Client, address: &str, round: Round, rng: &mut StdRng) -> Result<()> {
    let webhook = Webhook::start(address).await?;
    let readers = VERSIONS.map(|version| Reader::new(client, &format!("/apis/{GROUP}/{version}"), PLURAL));
    let limit = if round == Round::Calm { LAST_ROUND_MAX } else { ROUND_MAX };
    let outcome = timeout(limit, live_and_end(client, &readers, &webhook, round, rng)).await;

    reader::check(client, &readers);
    ensure!(outcome.is_ok() || round == Round::Disturbed, "a CRD and its watches have not ended within {limit:?}");
    outcome.unwrap_or(Ok(()))
}

async fn live_and_end(
    client: &Client,
    readers: &[Reader<'_>],
    webhook: &Webhook,
    round: Round,
    rng: &mut StdRng,
) -> Result<()> {
    let collection = readers[0].path(Some("default"));
    create(client, &collection, webhook, rng).await;

    let mut watchers = Vec::new();
    for reader in readers {
        for server in client.front_ends() {
            let (view, stream) = sync(reader, server).await?;
            watchers.push(follow_to_the_end(reader, server, view, stream, round));
        }
    }

    try_join(try_join_all(watchers), change_and_delete(client, &collection, webhook, round, rng)).await?;
    client.recorder.increment(Counter::ResourceEnds);
    Ok(())
}

/// Creates the CRD and its objects, after removing those of an unfinished round.
async fn create(client: &Client, collection: &str, webhook: &Webhook, rng: &mut StdRng) {
    let crd = definition(webhook, "first");
    while client
        .succeed(client.any_front_end(rng), Method::POST, CRDS, &crd)
        .await
        .is_none()
    {
        client.send(client.any_front_end(rng), Method::DELETE, CRD, &Value::Null).await;
        sleep(RETRY_DELAY).await;
    }

    for number in 0..OBJECTS {
        let metadata = json!({"name": format!("w{number}")});
        let widget = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "Widget", "metadata": metadata});
        while !client.ensure(client.any_front_end(rng), collection, &widget).await {
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn sync(reader: &Reader<'_>, server: usize) -> Result<(View, EventStream)> {
    loop {
        if let Some(synced) = reader.sync(server, Selector::default(), WATCH_SECONDS).await? {
            return Ok(synced);
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn change_and_delete(
    client: &Client,
    collection: &str,
    webhook: &Webhook,
    round: Round,
    rng: &mut StdRng,
) -> Result<()> {
    let changes_after = rng.random_range(0..PATCHES);
    for number in 0..PATCHES {
        let patch = json!({"metadata": {"labels": {LABEL: "red"}}});
        let path = format!("{collection}/w{number}");
        client.send(client.any_front_end(rng), Method::PATCH, &path, &patch).await;
        if round == Round::Disturbed && number == changes_after {
            let changed = definition(webhook, "second");
            client.send(client.any_front_end(rng), Method::PATCH, CRD, &changed).await;
        }
    }

    while client
        .succeed(client.any_front_end(rng), Method::DELETE, CRD, &Value::Null)
        .await
        .is_none()
    {
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

/// Follows a watch, and resumes it as an informer does, until the resource is gone.
async fn follow_to_the_end(
    reader: &Reader<'_>,
    server: usize,
    mut view: View,
    stream: EventStream,
    round: Round,
) -> Result<()> {
    reader.follow(&mut view, stream).await?;
    loop {
        match reader.resume(server, &mut view, WATCH_SECONDS).await {
            Ok(stream) => reader.follow(&mut view, stream).await?,
            Err(Refusal::Status(404)) => break,
            Err(_) => {}
        }
        sleep(RETRY_DELAY).await;
    }

    let left = view.objects().len();
    ensure!(left == 0 || round == Round::Disturbed, "{} gets 404, and was not told of {left} deletions", view.source);
    Ok(())
}

/// Returns the CRD. Another `description` changes its schema.
fn definition(webhook: &Webhook, description: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "description": description}});
    let versions =
        VERSIONS.map(|name| json!({"name": name, "served": true, "storage": name == "v1", "schema": schema}));
    let client = json!({"url": webhook.url, "caBundle": STANDARD.encode(&webhook.server.ca_pem)});
    json!({"metadata": {"name": format!("{PLURAL}.{GROUP}")}, "spec": {
        "group": GROUP, "scope": "Namespaced", "names": {"plural": PLURAL, "kind": "Widget"}, "versions": versions,
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}},
    }})
}

/// A slow conversion webhook. Each round has its own, because the mock keeps every request.
struct Webhook {
    url: String,
    server: TestServer,
    _relay: Relay,
}

impl Webhook {
    async fn start(address: &str) -> Result<Self> {
        let responses = MockResponses::default();
        responses.set_handler("/convert", |review| {
            (200, convert(serde_json::to_value(review).unwrap_or_default()).to_string())
        });

        let server = TestServer::start_as(address, responses).await;
        let target = server.url.replace("https://localhost", "127.0.0.1").parse()?;
        let relay = Relay::start(address, target, Shape::delayed(WEBHOOK_DELAY)).await?;
        Ok(Self {
            url: format!("https://{address}:{}/convert", relay.port),
            server,
            _relay: relay,
        })
    }
}

fn convert(review: Value) -> Value {
    let request = &review["request"];
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().into_iter().flatten() {
        object["apiVersion"] = request["desiredAPIVersion"].clone();
    }

    let response = json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects});
    json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response})
}
