//! The root CA publisher maintains the ConfigMap `kube-root-ca.crt` in every namespace. Pods use it to verify the API
//! server.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Object;
use kuorum_schema::api::core_v1::ConfigMap;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

use super::Controller;
use super::ca_file::CaFile;
use super::queue::Queue;
use crate::ControllerError;

const CONFIG_MAP: &str = "kube-root-ca.crt";
const KEY: &str = "ca.crt";
const ANNOTATION: &str = "kubernetes.io/description";
const DESCRIPTION: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters.";

pub struct RootCaPublisher {
    app: Arc<App>,
    queue: Arc<Queue>,
    ca: CaFile,
}

impl Controller for RootCaPublisher {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl RootCaPublisher {
    /// Creates the publisher and subscribes it to namespaces and ConfigMaps. Returns `None` if no CA is configured.
    pub fn new(app: Arc<App>) -> Result<Option<Self>, ApiError> {
        let Some(ca) = CaFile::new(&app) else { return Ok(None) };
        let queue = Arc::new(Queue::new("root_ca_cert_publisher"));
        let (_, namespaces) = app.resource_named("", "v1", "namespaces")?;
        let (_, config_maps) = app.resource_named("", "v1", "configmaps")?;
        queue.follow(&namespaces, |_: Option<&Object>, after: Option<&Object>| {
            after.filter(|namespace| !namespace.deleting()).map(|namespace| namespace.name().to_owned())
        });
        queue.follow(&config_maps, |before: Option<&Object>, after: Option<&Object>| {
            let changed = before.or(after).filter(|config_map| config_map.name() == CONFIG_MAP);
            changed.map(|config_map| config_map.namespace().to_owned())
        });
        Ok(Some(RootCaPublisher { app, queue, ca }))
    }

    async fn work(&self) {
        let client = &Client::for_controller(self.app.clone(), "root-ca-cert-publisher");
        let work = |namespace: String| async move { self.publish(client, &namespace).await };
        let work = super::run_namespace_queue(&self.app, &self.queue, "failed to publish the root CA; retrying", work);
        self.ca.follow_during(&self.app, &self.queue, work).await;
    }

    async fn publish(&self, client: &Client, namespace: &str) -> Result<(), ControllerError> {
        if !super::is_namespace_active(&self.app, namespace) {
            return Ok(());
        }
        let (_, config_maps) = self.app.resource_named("", "v1", "configmaps")?;
        let ca = self.ca.content()?;
        let path = format!("/api/v1/namespaces/{}/configmaps", escape_segment(namespace));
        let Some(stored) = config_maps.read(namespace, CONFIG_MAP, Instant::now() + super::CATCH_UP_TIMEOUT).await?
        else {
            return super::ignore_not_found_or_conflict(client.post(&path, &desired_config_map(&ca)).await);
        };
        let mut current = stored.value();
        let desired = desired_config_map(&ca);
        if ConfigMap::of(&current).data() == ConfigMap::of(&desired).data() {
            return Ok(());
        }
        ConfigMap::of_mut(&mut current).data_mut().copy_from(&desired);
        client.put(&format!("{path}/{CONFIG_MAP}"), &current).await.map(drop).map_err(ControllerError::from)
    }
}

fn desired_config_map(ca: &str) -> Value {
    object!(ConfigMap {
        API_VERSION: "v1", KIND: "ConfigMap",
        METADATA: ObjectMeta { NAME: CONFIG_MAP, ANNOTATIONS: {ANNOTATION: DESCRIPTION} },
        DATA: {KEY: ca},
    })
}
