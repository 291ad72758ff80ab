//! Finds an object that resembles a new one, so that only their difference needs memory.
//!
//! Objects of one [`Shape`] can still be of several sorts, such as running and unschedulable Pods. Writes bring these
//! in waves, but a load in any order, so a shape has several templates.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use kuorum_schema::codec::stored::Document;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::budget::Reservation;
use super::delta::Delta;
use super::shape::Shape;

/// The lengths of JSON that may share a template. Smaller objects would save little, and larger ones are mostly their
/// own data.
pub(super) const TEMPLATE_SIZES: Range<usize> = 2 << 10..64 << 10;
/// An object that differs by more than one part in this many becomes a template itself.
const DELTA_PART_MAX: usize = 3;
/// Each template that does not fit a new object costs a comparison.
const TEMPLATES_PER_SHAPE: usize = 8;
/// A replica that is longer than its template by one part in this many is probably of another sort. Each delta of that
/// sort would hold the same extra bytes.
const EXCESS_PART_MAX: usize = 16;
/// One in this many of those longer replicas becomes a template itself, for the others of its sort.
const LONGER_REPLICAS_MAX: usize = 16;

/// The templates that are in use, under each hash of their shape, the most recently used first.
static TEMPLATES: LazyLock<Mutex<HashMap<u64, Vec<Weak<Template>>>>> = LazyLock::new(Mutex::default);

/// One object's encodings, from which those of its *replicas* differ little.
pub(super) struct Template {
    pub document: Arc<Document>,
    /// The protobuf message of the first replica that was encoded.
    pub message: OnceLock<SharedMessage>,
    /// How many objects in a cache are this template, or its replicas.
    pub cached_users: AtomicUsize,
    shape: Shape,
    /// Identifies the object that `document` is a version of.
    create_revision: u64,
    has_replicas: AtomicBool,
    /// How many much longer documents have matched this template.
    longer_replicas: AtomicUsize,
}

pub(super) struct SharedMessage {
    pub bytes: Arc<Vec<u8>>,
    pub _reservation: Reservation,
}

impl Template {
    /// Returns a template for a document, and the document's delta unless it has become the template itself.
    pub fn find(document: &Arc<Document>, create_revision: u64) -> Option<(Arc<Template>, Option<Delta>)> {
        if !TEMPLATE_SIZES.contains(&document.text().len()) {
            return None;
        }

        let shape = Shape::of(document)?;
        let mut found = Template::fitting(shape.exact, document, create_revision);
        // Siblings differ less from each other than from another owner's objects, so they get a template of their own.
        if found.is_none() && shape.is_of_only_child(create_revision) {
            found = Template::fitting(shape.family, document, create_revision);
        }
        if let Some((template, delta)) = found {
            return Some((template, Some(delta)));
        }

        let template = Arc::new(Template {
            document: document.clone(),
            message: OnceLock::new(),
            cached_users: AtomicUsize::new(0),
            shape,
            create_revision,
            has_replicas: AtomicBool::new(false),
            longer_replicas: AtomicUsize::new(0),
        });
        shape.hashes().for_each(|hash| template.mark_used(hash));
        Some((template, None))
    }

    /// Makes the document a replica of one of the templates under `hash`, if one fits.
    fn fitting(hash: u64, document: &Document, create_revision: u64) -> Option<(Arc<Template>, Delta)> {
        let (template, delta) = candidates(hash, document).into_iter().find_map(|template| {
            let delta = template.delta(document, create_revision)?;
            Some((template, delta))
        })?;
        if template.is_outgrown_by(document) {
            return None;
        }

        template.has_replicas.store(true, Ordering::Relaxed);
        template.mark_used(hash);
        Some((template, delta))
    }

    /// Puts this template first among those under `hash`. If they are too many, the least recently used is no longer
    /// offered to new objects.
    fn mark_used(self: &Arc<Self>, hash: u64) {
        let mut templates = TEMPLATES.lock();
        let of_shape = templates.entry(hash).or_insert_with(|| Vec::with_capacity(1));
        of_shape.retain(|other| other.as_ptr() != Arc::as_ptr(self));
        of_shape.truncate(TEMPLATES_PER_SHAPE - 1);
        of_shape.insert(0, Arc::downgrade(self));
    }

    /// Counts a replica that is much longer than this template, and returns whether it is one too many.
    fn is_outgrown_by(&self, document: &Document) -> bool {
        let len = document.text().len();
        if len <= self.document.text().len() + len / EXCESS_PART_MAX {
            return false;
        }

        let earlier = self.longer_replicas.fetch_add(1, Ordering::Relaxed);
        (earlier + 1).is_multiple_of(LONGER_REPLICAS_MAX)
    }

    /// Returns the difference of `document` from this template, or `None` if sharing would not save memory.
    fn delta(&self, document: &Document, create_revision: u64) -> Option<Delta> {
        let base = self.document.text().as_bytes();
        let text = document.text().as_bytes();
        let bytes_max = text.len() / DELTA_PART_MAX;
        // If the template is an earlier version of this object and has no replicas, a delta would only keep that
        // version in memory.
        let is_shared = create_revision != self.create_revision || self.has_replicas.load(Ordering::Relaxed);
        // A replica can outlive all others, and should then not keep a much larger template in memory.
        let has_similar_size = base.len().abs_diff(text.len()) <= bytes_max;
        if is_shared && has_similar_size {
            Delta::new(base, text, bytes_max)
        } else {
            None
        }
    }
}

/// Returns the templates under `hash`, those first whose length is nearest to that of `document`.
fn candidates(hash: u64, document: &Document) -> SmallVec<Arc<Template>, TEMPLATES_PER_SHAPE> {
    let mut candidates = SmallVec::new();
    if let Some(of_shape) = TEMPLATES.lock().get(&hash) {
        candidates.extend(of_shape.iter().filter_map(Weak::upgrade));
    }

    let distance = |template: &Arc<Template>| template.document.text().len().abs_diff(document.text().len());
    candidates.sort_by_key(distance);
    candidates
}

impl Drop for Template {
    fn drop(&mut self) {
        let mut templates = TEMPLATES.lock();
        for hash in self.shape.hashes() {
            let Some(of_shape) = templates.get_mut(&hash) else { continue };
            of_shape.retain(|template| template.strong_count() > 0);
            if of_shape.is_empty() {
                templates.remove(&hash);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};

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

        let shape = first.shape.exact;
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

    #[test]
    fn only_children_share_a_template_and_siblings_get_their_own() {
        let find = |owner: &str, created: u64| {
            let shape = format!(r#"children":{{}},"k:{{\"uid\":\"{owner}\"}}"#);
            Template::find(&document(&shape, &created.to_string(), "x"), created).unwrap().0
        };
        let first = find("job-a", 1);
        let [only_child, its_next_version] = [find("job-b", 2), find("job-b", 2)];
        assert!(Arc::ptr_eq(&first, &only_child) && Arc::ptr_eq(&first, &its_next_version));

        let siblings = [3, 4, 5].map(|created| find("replica-set", created));
        assert!(!Arc::ptr_eq(&first, &siblings[1]) && Arc::ptr_eq(&siblings[1], &siblings[2]));

        let hashes = Vec::from_iter(first.shape.hashes().chain(siblings[1].shape.hashes()));
        drop((first, only_child, its_next_version, siblings));
        assert!(hashes.iter().all(|hash| !TEMPLATES.lock().contains_key(hash)));
    }

    /// Returns the memory of documents with these `data`, which arrive in this order.
    fn own_bytes(shape: &str, data: &[&String]) -> usize {
        let find = |(number, data): (usize, &&String)| {
            let text = format!(r#"{{"name":"{number:04}","fieldsV1":{{"{shape}":{{}}}},"data":"{data}"}}"#);
            Template::find(&Document::new(text), number as u64).unwrap()
        };
        let found: Vec<_> = data.iter().enumerate().map(find).collect();

        let bytes = |(template, delta): &(Arc<Template>, Option<Delta>)| match delta {
            Some(delta) => delta.memory_bytes(),
            None => template.document.text().len(),
        };
        found.iter().map(bytes).sum()
    }

    #[test]
    fn memory_hardly_depends_on_the_order_of_the_objects() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let text =
                |random: &mut StdRng, len| -> String { (0..len).map(|_| random.random_range('a'..='z')).collect() };

            // The sorts have a common spec, and a status that is short, long or most of the object.
            let spec = text(&mut random, 3000);
            let sorts: Vec<String> = (1..=random.random_range(2..=6))
                .map(|number| [spec.clone(), text(&mut random, number * number * 400)].concat())
                .collect();

            let mut data: Vec<&String> = sorts.iter().flat_map(|sort| [sort; 400]).collect();
            let in_waves = own_bytes(&format!("waves-{seed}"), &data);
            data.shuffle(&mut random);
            let mixed = own_bytes(&format!("mixed-{seed}"), &data);

            let whole: usize = data.iter().map(|data| data.len()).sum();
            assert!(in_waves.max(mixed) < whole / 40, "seed {seed}: {in_waves} and {mixed} of {whole} bytes");
        }
    }
}
