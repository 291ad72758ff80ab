//! The root CA publisher maintains the ConfigMap `kube-root-ca.crt` in every namespace. Pods use it to verify the API
//! server.

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Resource;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::core_v1::ConfigMap;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, object};

use crate::ca_file::CaFile;
use crate::caches;
use crate::context::{Built, Context};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

const CONFIG_MAP: &str = "kube-root-ca.crt";
const KEY: &str = "ca.crt";
const ANNOTATION: &str = "kubernetes.io/description";
const DESCRIPTION: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters.";

struct RootCaPublisher {
    client: Client,
    namespaces: Resource,
    config_maps: Resource,
    ca: CaFile,
}

pub fn build(context: &Context) -> Built {
    let Some(ca) = CaFile::load(&context.app)? else {
        return Ok(Vec::new());
    };
    let client = context.client("root-ca-cert-publisher");
    let namespaces = context.resource("", "namespaces")?;
    let config_maps = context.resource("", "configmaps")?;

    let queue = Queue::new("root_ca_cert_publisher");
    queue.watch(&namespaces, |change| change.key());
    queue.watch_related(&config_maps, |change| {
        let published = change.object().filter(|config_map| config_map.name() == CONFIG_MAP)?;
        Some(published.namespace().to_owned())
    });

    Ok(vec![Runner::new(queue, RootCaPublisher { client, namespaces, config_maps, ca })])
}

impl Controller for RootCaPublisher {
    async fn reconcile(&self, namespace: &str) -> Outcome {
        if !caches::is_active(&self.namespaces, namespace)? {
            return Ok(Action::Done);
        }
        let desired = desired_config_map(&self.ca.content()?);
        let path = format!("/api/v1/namespaces/{}/configmaps", escape_segment(namespace));

        let Some(stored) = self.config_maps.read(namespace, CONFIG_MAP, caches::deadline()).await? else {
            self.client.post(&path, &desired).await?;
            return Ok(Action::Done);
        };

        let mut current = stored.value();
        let is_described = object_meta(&current)
            .annotations()
            .get(ANNOTATION)
            .is_some_and(|text| !text.is_empty());
        if !is_described || ConfigMap::of(&current).data() != ConfigMap::of(&desired).data() {
            ConfigMap::of_mut(&mut current).data_mut().copy_from(&desired);
            object_meta_mut(&mut current).annotations_mut().insert(ANNOTATION, DESCRIPTION);
            self.client.put(&format!("{path}/{CONFIG_MAP}"), &current).await?;
        }
        Ok(Action::Done)
    }

    async fn follow(&self, queue: &Queue) {
        self.ca.follow(queue).await;
    }
}

fn desired_config_map(ca: &str) -> Value {
    object!(ConfigMap {
        API_VERSION: "v1", KIND: "ConfigMap",
        METADATA: ObjectMeta { NAME: CONFIG_MAP, ANNOTATIONS: {ANNOTATION: DESCRIPTION} },
        DATA: {KEY: ca},
    })
}
