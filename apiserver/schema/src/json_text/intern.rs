//! Interns the `fieldsV1` of managed fields. They are about half of a typical object, and are equal in the Pods of one
//! template and in most versions of one object.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::{Document, Piece};

/// The texts that are in use, by their hash. Of two texts with one hash, only the later one is shared.
static TABLE: LazyLock<Mutex<HashMap<u64, Weak<Entry>>>> = LazyLock::new(Mutex::default);

/// The JSON of a map. Equal texts share their memory.
#[derive(Clone)]
pub struct Interned(Arc<Entry>);

struct Entry {
    hash: u64,
    document: Arc<Document>,
}

impl Interned {
    pub(super) fn new(json: &str) -> Self {
        let hash = xxh3_64(json.as_bytes());
        let known = TABLE.lock().get(&hash).and_then(Weak::upgrade).map(Interned);
        known.filter(|known| known.as_str() == json).unwrap_or_else(|| {
            let entry = Arc::new(Entry { hash, document: Document::new(json) });
            TABLE.lock().insert(hash, Arc::downgrade(&entry));
            Interned(entry)
        })
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        self.0.document.own_text()
    }

    #[inline]
    pub fn piece(&self) -> Piece<'_> {
        Piece { document: &self.0.document, range: 0..self.as_str().len() }
    }

    pub(super) fn document(&self) -> &Arc<Document> {
        &self.0.document
    }

    pub(super) fn is_same(&self, other: &Interned) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut table = TABLE.lock();
        // Another entry may have taken the place of this one.
        if table.get(&self.hash).is_some_and(|entry| entry.strong_count() == 0) {
            table.remove(&self.hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_shared_until_its_last_user_is_dropped() {
        let json = r#"{"f:only-in-this-test":{}}"#;
        let is_listed = || TABLE.lock().contains_key(&xxh3_64(json.as_bytes()));
        let (first, second) = (Interned::new(json), Interned::new(json));
        assert!(first.is_same(&second) && !first.is_same(&Interned::new(r#"{"f:other":{}}"#)));
        drop(first);
        assert!(is_listed());
        drop(second);
        assert!(!is_listed());
    }
}
