//! The manifests and URL paths of the objects that a run creates.

use bytes::Bytes;
use serde_json::{Value, json};

use super::args::{Args, ObjectKind};

/// Builds paths and request bodies for one kind in one namespace.
#[derive(Clone)]
pub struct Objects {
    pub collection: String,
    /// The manifest text before and after the name.
    head: String,
    tail: String,
}

impl Objects {
    pub fn new(args: &Args) -> Objects {
        let plural = match args.kind {
            ObjectKind::Configmap => "configmaps",
            ObjectKind::Pod => "pods",
        };

        let payload = &"0123456789abcdef".repeat(args.size.div_ceil(16))[..args.size];
        let template = manifest(args.kind, "<name>", payload);
        let template = String::from_utf8_lossy(&template);
        let (head, tail) = template.split_once("<name>").expect("the name was just put there");
        Objects {
            collection: format!("/api/v1/namespaces/{}/{plural}", args.namespace),
            head: head.into(),
            tail: tail.into(),
        }
    }

    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.collection)
    }

    /// The manifest of one object.
    pub fn manifest(&self, name: &str) -> Bytes {
        [&self.head, name, &self.tail].concat().into()
    }
}

/// The manifest of one object: a ConfigMap with `payload`, or a Pod of about 1.3 KB. `benches/measure` sends the same.
pub fn manifest(kind: ObjectKind, name: &str, payload: &str) -> Bytes {
    let file = match kind {
        ObjectKind::Configmap => include_str!("../../manifests/configmap.json"),
        ObjectKind::Pod => include_str!("../../manifests/pod.json"),
    };
    let mut object: Value = serde_json::from_str(file).expect("the manifests are JSON");
    object["metadata"]["name"] = name.into();
    if kind == ObjectKind::Configmap {
        object["data"] = json!({"payload": payload});
    }
    Bytes::from(object.to_string())
}
