//! One resource of an extension API server, and the requests that controllers send for it.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::request::query::{escape, escape_segment};
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::extensions::Extension;
use kuorum_apiserver_state::backends::extension::{CallError, ExtensionEndpoint, resolve};
use kuorum_kinds::custom::compare_versions;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::apidiscovery_v2::APIResourceDiscovery;
use kuorum_schema::api::meta_v1::{ListMeta, PartialObjectMetadata, Status};
use kuorum_schema::codec::parse;
use kuorum_schema::value::name::{ITEMS, METADATA};
use kuorum_schema::{Value, object};

/// A server that cannot strip an object down to its metadata sends all of it.
const ACCEPT_OBJECT: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const ACCEPT_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
const PAGE_SIZE: usize = 500;
/// Ends a list whose `continue` tokens never run out.
const PAGES_MAX: usize = 1000;
/// The server is asked to end a watch after this time. A dead connection is given up after twice as long.
const WATCH_DURATION: Duration = Duration::from_secs(120);
const EVENT_BYTES_MAX: usize = 8 << 20;

#[derive(Clone)]
pub struct ExtensionResource {
    extension: Arc<Extension>,
    pub plural: String,
    pub kind: String,
    pub namespaced: bool,
}

impl PartialEq for ExtensionResource {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.extension, &other.extension)
            && (&self.plural, &self.kind, self.namespaced) == (&other.plural, &other.kind, other.namespaced)
    }
}

/// Whether the controllers track a resource. As in kube-controller-manager, read-only ones such as metrics are left
/// out.
pub fn is_followed(resource: &APIResourceDiscovery) -> bool {
    ["list", "watch", "delete"]
        .into_iter()
        .all(|verb| resource.verbs().contains(verb))
}

/// Returns an object's `<namespace>/<name>`, in which the namespace may be empty.
pub fn object_key(object: &Value) -> String {
    format!("{}/{}", object_meta(object).namespace(), object_meta(object).name())
}

impl ExtensionResource {
    pub fn new(extension: &Arc<Extension>, discovered: &APIResourceDiscovery) -> Self {
        ExtensionResource {
            extension: extension.clone(),
            plural: discovered.resource().to_owned(),
            kind: discovered.response_kind().kind().to_owned(),
            namespaced: discovered.scope() == "Namespaced",
        }
    }

    /// Finds a kind in the last known discovery of a server.
    pub fn of_kind(extension: &Arc<Extension>, is_kind: impl Fn(&str) -> bool) -> Option<Self> {
        let documents = extension.documents.load();
        let mut resources = documents.resources.iter().map(APIResourceDiscovery::of);
        resources
            .find(|found| is_kind(found.response_kind().kind()))
            .map(|found| Self::new(extension, found))
    }

    /// Returns the resources that the controllers track, each in its most stable version.
    pub fn followed(app: &App) -> Vec<Self> {
        let mut all = Vec::new();
        for extension in app.extensions.all().iter() {
            let documents = extension.documents.load();
            let discovered = documents.resources.iter().map(APIResourceDiscovery::of);
            all.extend(
                discovered
                    .filter(|found| is_followed(found))
                    .map(|found| Self::new(extension, found)),
            );
        }

        all.sort_by(Self::by_name_and_preference);
        all.dedup_by(|a, b| (a.group(), &a.plural) == (b.group(), &b.plural));
        all
    }

    fn by_name_and_preference(&self, other: &Self) -> Ordering {
        let by_version = || compare_versions(self.extension.version(), other.extension.version());
        (self.group(), &self.plural)
            .cmp(&(other.group(), &other.plural))
            .then_with(by_version)
    }

    pub fn group(&self) -> &str {
        self.extension.group()
    }

    pub fn api_version(&self) -> String {
        let (group, version) = self.extension.group_version();
        format!("{group}/{version}")
    }

    /// Returns the path of the collection in `namespace`, or in all namespaces if that is empty.
    pub fn collection_path(&self, namespace: &str) -> String {
        let api_version = self.api_version();
        let plural = escape_segment(&self.plural);
        match namespace {
            "" => format!("/apis/{api_version}/{plural}"),
            namespace => format!("/apis/{api_version}/namespaces/{}/{plural}", escape_segment(namespace)),
        }
    }

    /// Fails at once if the server did not pass its last check, so that no worker waits for it.
    fn server(&self, app: &App) -> Result<ExtensionEndpoint<'_>, CallError> {
        if !self.extension.documents.load().current {
            return Err(format!("the extension API server of {} is unavailable", self.api_version()).into());
        }
        Ok(resolve(app, &self.extension)?)
    }

    /// Sends a request for one object. Returns `None` only if the server states that this object does not exist: a
    /// proxy or a server that lacks the resource responds with 404 too.
    pub async fn call(
        &self,
        app: &App,
        user: &User,
        method: Method,
        (namespace, name): (&str, &str),
        body: Option<&Value>,
    ) -> Result<Option<Value>, CallError> {
        let path = format!("{}/{}", self.collection_path(namespace), escape_segment(name));
        let names_object = |body: &[u8]| parse(body).is_ok_and(|status| Status::of(&status).details().name() == name);
        match self.server(app)?.send_as(user, method, &path, ACCEPT_OBJECT, body).await {
            Ok(response) => Ok(Some(parse(&response)?)),
            Err(CallError::Status { status: StatusCode::NOT_FOUND, body, .. }) if names_object(&body) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Passes the objects of `namespace` to `each`, and returns the list's resource version. Returns `None` if the
    /// server lacks the resource, although its discovery lists it.
    pub async fn list(
        &self,
        app: &App,
        user: &User,
        namespace: &str,
        mut each: impl FnMut(&Value) -> Result<(), CallError>,
    ) -> Result<Option<String>, CallError> {
        let server = self.server(app)?;
        let collection = self.collection_path(namespace);
        let mut path = format!("{collection}?limit={PAGE_SIZE}");

        for page in 0..PAGES_MAX {
            let list = match server.send_as(user, Method::GET, &path, ACCEPT_LIST, None).await {
                Ok(response) => parse(&response)?,
                Err(error) if page == 0 && error.is_not_served() => return Ok(None),
                Err(error) => return Err(error),
            };
            list[ITEMS].as_array().into_iter().flatten().try_for_each(&mut each)?;

            let meta = ListMeta::of(&list[METADATA]);
            if meta.r#continue().is_empty() {
                return Ok(Some(meta.resource_version().to_owned()));
            }
            path = format!("{collection}?limit={PAGE_SIZE}&continue={}", escape(meta.r#continue(), b""));
        }
        Err(format!("{collection} has more than {PAGES_MAX} pages").into())
    }

    /// Passes the events after `version` to `each`, until the server ends the watch.
    pub async fn watch(
        &self,
        app: &App,
        user: &User,
        version: &str,
        mut each: impl FnMut(&Value) -> Result<(), CallError>,
    ) -> Result<(), CallError> {
        let collection = self.collection_path("");
        let version = escape(version, b"");
        let seconds = WATCH_DURATION.as_secs();
        let path = format!(
            "{collection}?watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={seconds}"
        );
        let read = async {
            let mut body = self.server(app)?.stream_as(user, &path, ACCEPT_OBJECT).await?;
            let mut line = Vec::new();
            while let Some(frame) = body.frame().await {
                let data = frame?.into_data().unwrap_or_default();
                split_events(&mut line, &data, &mut each)?;
            }
            Ok::<(), CallError>(())
        };
        tokio::time::timeout(2 * WATCH_DURATION, read).await.unwrap_or(Ok(()))
    }

    /// Encodes the part of an object that the controllers use.
    pub fn summarize(&self, object: &Value) -> Bytes {
        const FIELDS: [&str; 7] =
            ["namespace", "name", "uid", "resourceVersion", "deletionTimestamp", "finalizers", "ownerReferences"];

        let fields = FIELDS.into_iter().map(|field| (field, object[METADATA][field].clone()));
        let metadata: Value = fields.filter(|(_, value)| !value.is_null()).collect();
        let summary = object!(PartialObjectMetadata {
            API_VERSION: self.api_version(),
            KIND: self.kind.as_str(),
            METADATA: metadata
        });
        Bytes::copy_from_slice(summary.to_string().as_bytes())
    }
}

/// Appends `data` to `line`, and passes each event that a newline completes to `each`.
fn split_events(
    line: &mut Vec<u8>,
    data: &[u8],
    each: &mut impl FnMut(&Value) -> Result<(), CallError>,
) -> Result<(), CallError> {
    for part in data.split_inclusive(|byte| *byte == b'\n') {
        line.extend_from_slice(part);
        if line.len() > EVENT_BYTES_MAX {
            return Err(format!("a watch event is longer than {EVENT_BYTES_MAX} bytes").into());
        }

        if part.ends_with(b"\n") {
            let event = std::mem::take(line);
            if !event.trim_ascii().is_empty() {
                each(&parse(&event)?)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn events_span_frames_up_to_a_limit() {
        let mut line = Vec::new();
        let mut events = Vec::new();
        let mut keep = |event: &Value| {
            events.push(event.clone());
            Ok(())
        };
        for frame in ["{\"a\"", ":1}\n\n{\"b\":2}\r\n{"] {
            split_events(&mut line, frame.as_bytes(), &mut keep).unwrap();
        }

        let error = split_events(&mut line, &vec![b' '; EVENT_BYTES_MAX], &mut keep)
            .unwrap_err()
            .to_string();
        assert!(error.contains("a watch event is longer than"), "{error}");
        assert_eq!(events, [json!({"a": 1}), json!({"b": 2})]);
    }
}
