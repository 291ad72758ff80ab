//! One resource under test, with its own server, a target object, and neighboring objects that must stay inaccessible.

use std::sync::Arc;

use http::Method;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_schema::{Value, json};

use super::Probe;
use super::shapes::PathParams;
use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::harness::Server;
use crate::samples::{samples, serving_every_kind};

pub struct Subject {
    pub server: Server,
    pub kind: Arc<Kind>,
    /// The target object. For kinds that are not stored, it only has a name.
    object: Value,
}

impl Subject {
    /// Every built-in resource, a namespaced CRD and a cluster-scoped one.
    pub async fn all() -> Vec<impl Future<Output = Subject>> {
        let server = Server::with_config(serving_every_kind()).await;
        create_crds(&server).await;
        let mut objects: Vec<Value> = samples().into_iter().map(|sample| sample.object).collect();
        objects.push(widget("sample", json!({})));
        objects.push(json!({"apiVersion": "example.com/v1", "kind": "Gadget", "metadata": {"name": "sample"}}));

        let served = server.app.kinds.load_full();
        let subject = |kind: &Arc<Kind>| {
            let types =
                json!({"apiVersion": kind.api_version, "kind": kind.descriptor.kind, "metadata": {"name": "sample"}});
            let is_of_kind =
                |object: &&Value| object["apiVersion"] == types["apiVersion"] && object["kind"] == types["kind"];
            Subject::start(kind.clone(), objects.iter().find(is_of_kind).cloned().unwrap_or(types))
        };
        served.registry.iter().map(subject).collect()
    }

    async fn start(kind: Arc<Kind>, mut object: Value) -> Subject {
        let server = Server::with_config(serving_every_kind()).await;
        if kind.custom.is_some() {
            create_crds(&server).await;
        }

        // Without a status, a Node has no address, so its proxy subresource connects nowhere.
        object.as_object_mut().unwrap().remove("status");
        object["metadata"].as_object_mut().unwrap().remove("namespace");
        let secret = json!({"metadata": {"name": "private"}});
        server.post("/api/v1/namespaces/default/secrets", &secret).await.is(201);
        let subject = Subject { server, kind, object };
        subject.create_objects().await;
        subject
    }

    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap()
    }

    pub fn is_namespaced(&self) -> bool {
        self.kind.descriptor.scope == Scope::Namespaced
    }

    fn base(&self) -> String {
        format!("/{}/{}", if self.kind.descriptor.group.is_empty() { "api" } else { "apis" }, self.kind.api_version)
    }

    fn named(&self, name: &str) -> Value {
        let mut object = self.object.clone();
        object["metadata"]["name"] = name.into();
        object
    }

    /// Creates the object and its neighbors if they are missing. Errors are ignored, because some kinds allow only one
    /// name or one object.
    pub async fn create_objects(&self) {
        for (namespace, name) in [("default", self.name()), ("default", "other"), ("kube-system", self.name())] {
            let scope = if self.is_namespaced() {
                format!("/namespaces/{namespace}")
            } else {
                String::new()
            };
            self.server
                .post(&format!("{}{scope}/{}", self.base(), self.kind.descriptor.plural), &self.named(name))
                .await;
        }
    }

    pub fn probes(&self, subresource: &str, methods: &[Method]) -> Vec<Probe> {
        let base = &self.base();
        let resource = self.kind.descriptor.plural;
        PathParams {
            base,
            resource,
            namespaced: self.is_namespaced(),
            name: self.name(),
            subresource,
        }
        .probes(methods)
    }

    /// Returns a body with which the request can succeed and change something.
    pub fn body(&self, probe: &Probe) -> String {
        let is_action = ["binding", "eviction", "token"].iter().any(|action| probe.uri.contains(action));
        let name = self.name();
        match probe.method {
            Method::POST if is_action && matches!(self.kind.descriptor.kind, "Pod" | "ServiceAccount") => {
                json!({"metadata": {"name": name}, "target": {"name": "node"}}).to_string()
            }
            Method::POST => self.named("created").to_string(),
            Method::PUT => self.object.to_string(),
            Method::PATCH => json!({"metadata": {"annotations": {"patched": "yes"}}}).to_string(),
            _ => String::new(),
        }
    }
}

async fn create_crds(server: &Server) {
    let mut widgets =
        widget_crd(json!({"type": "object", "properties": {"replicas": {"type": "integer", "default": 1}}}));
    let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
    widgets["spec"]["versions"][0]["subresources"]["scale"] = scale;
    create_crd(server, &widgets).await;

    let mut gadgets = widget_crd(json!({"type": "object"}));
    gadgets["metadata"]["name"] = "gadgets.example.com".into();
    gadgets["spec"]["scope"] = "Cluster".into();
    gadgets["spec"]["names"] = json!({"plural": "gadgets", "kind": "Gadget"});
    create_crd(server, &gadgets).await;
    server
        .wait_until("/apis/example.com/v1", |list| list["resources"].as_array().is_some_and(|all| all.len() == 5))
        .await;
}
