//! Finds an object that resembles a new one, so that only their difference needs memory.
//!
//! The first field set of `managedFields` lists the fields that an object was created with, and the UID of its owner.
//! It is therefore equal among the Pods of one ReplicaSet. The number of field sets tells whether they have a status
//! yet.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use kuorum_schema::codec::stored::Document;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::budget::Reservation;
use super::delta::Delta;

/// The lengths of JSON that may share a template. Smaller objects would save little, and larger ones are mostly their
/// own data.
pub const TEMPLATE_SIZES: Range<usize> = 2 << 10..64 << 10;
/// An object that differs by more than one part in this many becomes a template itself.
const DELTA_PART_MAX: usize = 3;

/// The latest template of each shape, while it is in use.
static TEMPLATES: LazyLock<Mutex<HashMap<u64, Weak<Template>>>> = LazyLock::new(Mutex::default);

/// One object's encodings, from which those of its *replicas* differ little.
pub(super) struct Template {
    pub document: Arc<Document>,
    /// The protobuf message of the first replica that was encoded.
    pub message: OnceLock<SharedMessage>,
    shape: u64,
    /// Identifies the object that `document` is a version of.
    create_revision: u64,
    has_replicas: AtomicBool,
}

pub(super) struct SharedMessage {
    pub bytes: Arc<Vec<u8>>,
    pub _reservation: Reservation,
}

impl Template {
    /// Returns a template for a document, and the document's delta unless it has become the template itself.
    pub fn find(document: &Arc<Document>, create_revision: u64) -> Option<(Arc<Template>, Option<Delta>)> {
        let shape = shape(document)?;
        let known = TEMPLATES.lock().get(&shape).and_then(Weak::upgrade);
        if let Some(template) = known
            && let Some(delta) = template.delta(document, create_revision)
        {
            template.has_replicas.store(true, Ordering::Relaxed);
            return Some((template, Some(delta)));
        }

        let template = Arc::new(Template {
            document: document.clone(),
            message: OnceLock::new(),
            shape,
            create_revision,
            has_replicas: AtomicBool::new(false),
        });
        TEMPLATES.lock().insert(shape, Arc::downgrade(&template));
        Some((template, None))
    }

    fn delta(&self, document: &Document, create_revision: u64) -> Option<Delta> {
        let base = self.document.text().as_bytes();
        let text = document.text().as_bytes();
        let bytes_max = text.len() / DELTA_PART_MAX;
        // An object without siblings would only keep its old version in memory.
        let is_shared = create_revision != self.create_revision || self.has_replicas.load(Ordering::Relaxed);
        // A replica can outlive all others, and should then not keep a much larger template in memory.
        (is_shared && base.len() <= text.len() + bytes_max).then(|| Delta::new(base, text, bytes_max))?
    }
}

/// Returns a hash that is equal among similar objects, or `None` for an object that is not worth sharing.
fn shape(document: &Document) -> Option<u64> {
    let mut field_sets = TEMPLATE_SIZES.contains(&document.text().len()).then(|| document.field_sets())?;
    let first = field_sets.next()?;
    Some(xxh3_64_with_seed(first.as_bytes(), field_sets.count() as u64))
}

impl Drop for Template {
    fn drop(&mut self) {
        let mut templates = TEMPLATES.lock();
        // Another template may have taken the place of this one.
        if templates.get(&self.shape).is_some_and(|template| template.strong_count() == 0) {
            templates.remove(&self.shape);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(shape: &str, name: &str, letter: &str) -> Arc<Document> {
        Document::new(format!(r#"{{"name":"{name}","fieldsV1":{{"{shape}":{{}}}},"data":"{}"}}"#, letter.repeat(3000)))
    }

    #[test]
    fn a_template_is_shared_until_its_last_user_is_dropped() {
        let find = |name, created| Template::find(&document("shared", name, "x"), created).unwrap();
        let (first, no_delta) = find("a", 1);
        let (second, delta) = find("b", 2);
        assert!(Arc::ptr_eq(&first, &second) && no_delta.is_none() && delta.unwrap().memory_bytes() < 64);

        let shape = first.shape;
        drop(first);
        assert!(TEMPLATES.lock().contains_key(&shape));
        drop(second);
        assert!(!TEMPLATES.lock().contains_key(&shape));
    }

    #[test]
    fn a_new_version_or_other_data_replaces_a_template_without_replicas() {
        let find = |name, letter, created| Template::find(&document("replaced", name, letter), created).unwrap();
        let found = [find("a", "x", 1), find("a", "x", 1), find("b", "y", 2), find("c", "y", 3), find("b", "y", 2)];
        assert_eq!(found.each_ref().map(|(_, delta)| delta.is_some()), [false, false, false, true, true]);
    }
}
