//! Records Events about objects.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::loopback::Client;
use kuorum_kinds::metadata::object_meta;
use kuorum_platform::log_throttle::Throttle;
use kuorum_schema::api::core_v1::{Event, EventSource, ObjectReference};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};

/// The namespace of Events about cluster-scoped objects.
const DEFAULT_NAMESPACE: &str = "default";

/// Clients can create any number of objects that cause an Event.
static FAILURE_LOG: Throttle = Throttle::new(Duration::from_secs(60));

/// An Event of the type `Warning`.
pub struct Warning<'a> {
    pub component: &'a str,
    pub reason: &'a str,
    pub message: &'a str,
}

impl Warning<'_> {
    /// A failure is only logged, because an Event must not hold up the work that it describes.
    pub async fn record(&self, client: &Client, object: &Value) {
        let meta = object_meta(object);
        let namespace = if meta.namespace().is_empty() {
            DEFAULT_NAMESPACE
        } else {
            meta.namespace()
        };
        let path = format!("/api/v1/namespaces/{}/events", escape_segment(namespace));

        // A conflict means that the Event has been recorded before.
        if let Err(error) = client.post(&path, &self.event_about(object)).await
            && error.code != 409
            && let Some(suppressed) = FAILURE_LOG.admit()
        {
            tracing::warn!(reason = self.reason, %error, suppressed, "an Event was not recorded");
        }
    }

    /// A fixed name gives one Event for each warning about an object, however often it is recorded.
    fn event_name(&self, object: &Value) -> String {
        let meta = object_meta(object);
        let mut hasher = DefaultHasher::new();
        [meta.uid(), self.reason, self.message].hash(&mut hasher);
        format!("{}.{:016x}", meta.name(), hasher.finish())
    }

    fn event_about(&self, object: &Value) -> Value {
        let meta = object_meta(object);
        let time = now();
        object!(Event {
            API_VERSION: "v1",
            KIND: "Event",
            METADATA: ObjectMeta { NAME: self.event_name(object) },
            INVOLVED_OBJECT: ObjectReference {
                API_VERSION: object["apiVersion"],
                KIND: object["kind"],
                NAMESPACE: meta.namespace(),
                NAME: meta.name(),
                UID: meta.uid(),
            },
            TYPE: "Warning",
            REASON: self.reason,
            MESSAGE: self.message,
            SOURCE: EventSource { COMPONENT: self.component },
            REPORTING_COMPONENT: self.component,
            FIRST_TIMESTAMP: time,
            LAST_TIMESTAMP: time,
            COUNT: 1,
        })
    }
}
