//! Finds the classes that admission needs for a new object, without reading the others.

use std::sync::Arc;

use kuorum_cache::{NotLoaded, Object, Resource};
use kuorum_schema::api::resource_v1::DeviceClass;
use memchr::memmem;

use crate::index::Index;

/// A substring of the JSON of every default PriorityClass.
pub const PRIORITY_MARKER: &str = "\"globalDefault\":true";
/// A substring of the JSON of every default StorageClass and IngressClass.
pub const ANNOTATION_MARKER: &str = "kubernetes.io/is-default-class\":\"true\"";

pub struct Classes {
    pub priority: Defaults,
    pub storage: Defaults,
    pub ingress: Defaults,
    /// The DeviceClasses by their [`extended_resource_name`].
    pub devices: Arc<Index>,
}

/// The classes of one resource whose JSON contains a marker.
pub struct Defaults(Index);

impl Defaults {
    pub fn new(classes: Resource, marker: &'static str) -> Self {
        Defaults(Index::new(classes, move |class| {
            memmem::find(&class.json(), marker.as_bytes()).map(|_| String::new())
        }))
    }

    /// Returns the classes that may be the default. The caller must check each.
    pub fn candidates(&self) -> Result<Vec<Arc<Object>>, NotLoaded> {
        self.0.get("", "")
    }
}

pub fn extended_resource_name(class: &Object) -> Option<String> {
    let class = class.value();
    let name = DeviceClass::of(&class).spec().extended_resource_name()?;
    (!name.is_empty()).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use kuorum_cache_testing::LoneResource;

    use super::*;

    #[tokio::test]
    async fn a_class_is_a_candidate_only_while_it_is_marked() {
        let classes = LoneResource::cluster_scoped();
        let defaults = Defaults::new(classes.resource(), PRIORITY_MARKER);

        for (name, is_default, expected) in [("a", false, ""), ("b", true, "b"), ("a", true, "ab"), ("b", false, "a")] {
            let class = format!(r#"{{"metadata":{{"name":"{name}"}},"globalDefault":{is_default}}}"#);
            classes.put_json("", name, &class).await;

            let candidates = defaults.candidates().unwrap();
            assert_eq!(String::from_iter(candidates.iter().map(|class| class.name())), expected);
        }
    }
}
