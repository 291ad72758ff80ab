//! Turns the lists and watches of a collection into views, for `kuorum_checker::views` to compare.

use std::collections::HashMap;
use std::sync::Mutex;

use anyhow::{Context, Result};
use http::Method;
use kuorum_checker::selector::{LABEL, Object, Selector};
use kuorum_checker::views::{self, View};
use serde::Deserialize;
use serde_json::Value;

use super::client::Client;
use crate::torture::kinds::ListMetadata;
use crate::torture::load::stream::{EventStream, INITIAL_EVENTS, InitialEvents, Refusal, WatchEvent};
use crate::torture::lock;
use crate::torture::recorder::Counter;

/// An object of any kind, as far as selectors read it.
#[derive(Deserialize)]
struct Selectable {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    resource_version: String,
    #[serde(default)]
    labels: HashMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

#[derive(Deserialize)]
struct Page {
    metadata: ListMetadata,
    items: Vec<Selectable>,
}

impl From<Selectable> for Object {
    fn from(Selectable { mut metadata, spec }: Selectable) -> Self {
        Object {
            namespace: metadata.namespace,
            name: metadata.name,
            revision: metadata.resource_version.parse().unwrap_or(0),
            node: spec.node_name,
            label: metadata.labels.remove(LABEL),
        }
    }
}

/// Reads one version of a resource. Its methods fail only for a violation, and return `None` for a failed request.
pub struct Reader<'a> {
    pub client: &'a Client,
    /// `/api/v1` or `/apis/GROUP/VERSION`
    root: String,
    plural: &'static str,
    views: Mutex<Vec<View>>,
}

impl<'a> Reader<'a> {
    pub fn new(client: &'a Client, root: &str, plural: &'static str) -> Self {
        Self {
            client,
            root: root.to_owned(),
            plural,
            views: Mutex::default(),
        }
    }

    /// Returns the path of the collection in one namespace or in all.
    pub fn path(&self, namespace: Option<&str>) -> String {
        match namespace {
            Some(namespace) => format!("{}/namespaces/{namespace}/{}", self.root, self.plural),
            None => format!("{}/{}", self.root, self.plural),
        }
    }

    fn request(&self, selector: &Selector, query: &str) -> String {
        format!("{}?{}&{query}", self.path(selector.namespace), selector.query())
    }

    fn record(&self, view: View) {
        lock(&self.views).push(view);
    }

    /// Records the object in the response to a write. `selector` selects it alone.
    pub fn record_write(&self, selector: Selector, response: &[u8]) -> Result<()> {
        let object = Object::from(serde_json::from_slice::<Selectable>(response)?);
        self.record(View::new("the response to a write", selector, object.revision, vec![object]));
        Ok(())
    }

    /// Lists all pages.
    pub async fn list(&self, server: usize, selector: Selector, query: &str) -> Result<Option<View>> {
        let request = self.request(&selector, query);
        let mut objects = Vec::new();
        let mut path = request.clone();
        let revision = loop {
            let Some(response) = self.client.succeed(server, Method::GET, &path, &Value::Null).await else {
                return Ok(None);
            };
            let page: Page = serde_json::from_slice(&response.body).with_context(|| path.clone())?;
            objects.extend(page.items.into_iter().map(Object::from));
            if page.metadata.next.is_empty() {
                break page.metadata.resource_version.parse()?;
            }
            path = format!("{request}&continue={}", page.metadata.next);
        };

        let view = View::new(&format!("the list {request} of apiserver-{server}"), selector, revision, objects);
        self.record(view.clone());
        Ok(Some(view))
    }

    /// Starts a watch as an informer does, and returns it after its initial events.
    pub async fn sync(&self, server: usize, selector: Selector, seconds: u32) -> Result<Option<(View, EventStream)>> {
        let request = self.request(&selector, &format!("{INITIAL_EVENTS}&timeoutSeconds={seconds}"));
        let Ok(mut stream) = EventStream::open(&self.client.api, server, &request).await else {
            return Ok(None);
        };
        let Some(InitialEvents { revision, objects }) = stream.initial_events::<Selectable>().await? else {
            return Ok(None);
        };

        let objects = objects.into_iter().map(Object::from).collect();
        let view = View::new(&format!("the watch {request} of apiserver-{server}"), selector, revision, objects);
        self.record(view.clone());
        Ok(Some((view, stream)))
    }

    /// Opens a watch that continues `view`.
    pub async fn resume(&self, server: usize, view: &mut View, seconds: u32) -> Result<EventStream, Refusal> {
        let request =
            self.request(view.selector(), &format!("resourceVersion={}&timeoutSeconds={seconds}", view.last()));
        view.source = format!("the watch {request} of apiserver-{server}").into();
        EventStream::open(&self.client.api, server, &request).await
    }

    /// Applies a watch's events to `view` until the watch ends or fails.
    pub async fn follow(&self, view: &mut View, mut stream: EventStream) -> Result<()> {
        while let Some(event) = stream.next::<Selectable>().await? {
            match event {
                WatchEvent::Changed(change, object) => {
                    self.record(view.apply(change, object.into()).map_err(anyhow::Error::msg)?);
                }
                WatchEvent::Bookmark { revision, .. } => view.extend_to(revision).map_err(anyhow::Error::msg)?,
                WatchEvent::Failed(_) => break,
            }
        }
        self.record(view.clone());
        Ok(())
    }
}

/// Compares all views that the readers of one resource have recorded.
pub fn check(client: &Client, readers: &[Reader<'_>]) {
    let views: Vec<View> = readers
        .iter()
        .flat_map(|reader| std::mem::take(&mut *lock(&reader.views)))
        .collect();
    client.recorder.add(Counter::Views, views.len() as u64);
    for violation in views::check(views) {
        client.recorder.report_violation(violation);
    }
}
