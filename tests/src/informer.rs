//! A client-go-style informer that uses protobuf. It lists in pages, watches from the list's resourceVersion, resumes
//! from the last bookmark, and relists on 410 Gone. Messages are decoded with the published .proto files.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use futures_util::AsyncReadExt;
use futures_util::io::AsyncRead;
use k8s_pb::api::core::v1::{ConfigMap, ConfigMapList};
use k8s_pb::apimachinery::pkg::apis::meta::v1::{Status, WatchEvent};
use k8s_pb::apimachinery::pkg::runtime::Unknown;
use kube::Client;
use prost::Message;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The page size, kept small so that lists have many pages.
const PAGE_SIZE: usize = 7;
/// A larger frame indicates a framing bug.
const FRAME_BYTES_MAX: u32 = 4 << 20;

/// A local cache of the ConfigMaps in one namespace.
pub struct Informer {
    client: Client,
    path: String,
    /// Data by name.
    pub objects: BTreeMap<String, BTreeMap<String, String>>,
    /// The last observed resourceVersion.
    pub version: String,
    /// The number of full lists so far.
    pub lists: usize,
}

impl Informer {
    /// Lists the ConfigMaps of a namespace.
    pub async fn start(client: Client, namespace: &str) -> Result<Self> {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let mut informer = Informer {
            client,
            path,
            objects: BTreeMap::new(),
            version: String::new(),
            lists: 0,
        };
        informer.list().await?;
        Ok(informer)
    }

    async fn list(&mut self) -> Result<()> {
        let mut token = String::new();
        let mut objects = BTreeMap::new();
        loop {
            let mut body = Vec::new();
            let query = format!("limit={PAGE_SIZE}&continue={token}");
            self.get(&query, PROTOBUF).await?.read_to_end(&mut body).await?;
            let page: ConfigMapList = decode_envelope(&body, "ConfigMapList")?;
            objects.extend(page.items.into_iter().map(name_and_data));

            let metadata = page.metadata.context("a list's metadata")?;
            token = metadata.r#continue.unwrap_or_default();
            if token.is_empty() {
                self.version = metadata.resource_version.context("a list's version")?;
                self.objects = objects;
                self.lists += 1;
                return Ok(());
            }
        }
    }

    /// Watches for changes until `done` returns true.
    pub async fn watch_until(&mut self, done: impl Fn(&Self) -> bool) -> Result<()> {
        while !done(self) {
            let query =
                format!("watch=true&allowWatchBookmarks=true&timeoutSeconds=5&resourceVersion={}", self.version);
            let mut events = self.get(&query, &format!("{PROTOBUF};stream=watch")).await?;
            while let Some(event) = read_event(&mut events).await? {
                if !self.apply_event(&event)? {
                    self.list().await?;
                    break;
                }
                if done(self) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Applies an event. Returns `false` if the watch's resourceVersion has expired.
    fn apply_event(&mut self, event: &WatchEvent) -> Result<bool> {
        let object = event
            .object
            .as_ref()
            .and_then(|object| object.raw.as_deref())
            .context("an event's object")?;

        let kind = event.r#type.as_deref().unwrap_or_default();
        if kind == "ERROR" {
            let status: Status = decode_envelope(object, "Status")?;
            ensure!(status.code == Some(410), "{status:?}");
            return Ok(false);
        }

        let object: ConfigMap = decode_envelope(object, "ConfigMap")?;
        let version = object.metadata.as_ref().and_then(|metadata| metadata.resource_version.clone());
        self.version = version.context("an object's version")?;
        match kind {
            "ADDED" | "MODIFIED" => self.objects.extend([name_and_data(object)]),
            "DELETED" => drop(self.objects.remove(&name_and_data(object).0)),
            "BOOKMARK" => {}
            other => bail!("an event of type {other:?}"),
        }
        Ok(true)
    }

    async fn get(&self, query: &str, accept: &str) -> Result<impl AsyncRead + Unpin + use<>> {
        let request = http::Request::get(format!("{}?{query}", self.path)).header("Accept", accept);
        Ok(Box::pin(self.client.request_stream(request.body(Vec::new())?).await?))
    }
}

fn name_and_data(object: ConfigMap) -> (String, BTreeMap<String, String>) {
    let name = object.metadata.and_then(|metadata| metadata.name).unwrap_or_default();
    (name, object.data.into_iter().collect())
}

/// Decodes the message inside a Kubernetes protobuf envelope.
fn decode_envelope<M: Message + Default>(body: &[u8], kind: &str) -> Result<M> {
    let envelope = Unknown::decode(body.strip_prefix(b"k8s\0").context("missing Kubernetes protobuf prefix")?)?;
    let actual = envelope.type_meta.and_then(|meta| meta.kind).unwrap_or_default();
    ensure!(actual == kind, "expected kind {kind}, got {actual}");
    Ok(M::decode(envelope.raw.unwrap_or_default().as_slice())?)
}

/// Reads the next watch event, or `None` at the end of the stream.
async fn read_event(events: &mut (impl AsyncRead + Unpin)) -> Result<Option<WatchEvent>> {
    let mut length = [0; 4];
    if events.read(&mut length[..1]).await? == 0 {
        return Ok(None);
    }

    events.read_exact(&mut length[1..]).await?;
    let length = u32::from_be_bytes(length);
    ensure!(length <= FRAME_BYTES_MAX, "a frame of {length} bytes");
    let mut frame = vec![0; length as usize];
    events.read_exact(&mut frame).await?;
    Ok(Some(WatchEvent::decode(frame.as_slice())?))
}
