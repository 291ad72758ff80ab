//! Encodes large objects of a built-in type as protobuf when they change. In a cluster, nearly every change is sent to
//! a protobuf watcher at once, and a list that finds all messages cached is a mere copy.

use std::sync::Arc;

use kuorum_cache::{Object, Observer, TEMPLATE_SIZES};
use kuorum_schema::Schema;

pub struct EagerEncoder(pub Arc<Schema>);

impl Observer for EagerEncoder {
    /// Encoding all objects here would delay the start of the front-end, and is left to the module `warm_up`.
    fn replaced(&self, _: &[Arc<Object>]) {}

    fn replaced_more(&self, _: &[Arc<Object>]) {}

    fn unloaded(&self) {}

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        if let Some(object) = after.filter(|object| is_encoded_eagerly(object)) {
            object.message_after(before.map(Arc::as_ref).filter(|before| before.has_body()), &self.0);
        }
    }
}

pub fn is_encoded_eagerly(object: &Object) -> bool {
    // Smaller objects are quick to encode on request. Larger ones are mostly strings, and are not cached.
    let has_medium_size = TEMPLATE_SIZES.contains(&object.json_len());
    // The version with a deletion timestamp is often the last one, and then no list will read it.
    has_medium_size && !object.deleting() && object.has_body()
}
