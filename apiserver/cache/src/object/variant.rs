//! JSON of an object that was expensive to produce, such as the result of a conversion webhook.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::Object;
use super::budget::{Budget, Reservation};

/// Beyond this, a variant lasts only as long as the requests that use it.
const BUDGET_BYTES: usize = 128 << 20;

pub(super) static BUDGET: Budget = Budget::new(BUDGET_BYTES);

/// An object's JSON in another form. While this exists, [`Object::variant`] finds it or a later one.
pub type Variant = Arc<Bytes>;

pub(super) struct CachedVariant {
    /// The value that defines the form.
    form: Weak<dyn Send + Sync>,
    json: Weak<Bytes>,
    /// Keeps `json` alive while no request holds it, if the budget had room.
    retained: Option<(Variant, Reservation)>,
}

impl CachedVariant {
    fn has_form<T>(&self, form: &Arc<T>) -> bool {
        std::ptr::addr_eq(self.form.as_ptr(), Arc::as_ptr(form))
    }
}

impl Object {
    /// Records that the form with this positive `id` needs no variant, which takes no memory. Only the latest is kept.
    pub fn set_unchanged_in(&self, id: u32) {
        self.unchanged_in.store(id, Relaxed);
    }

    pub fn is_unchanged_in(&self, id: u32) -> bool {
        self.unchanged_in.load(Relaxed) == id
    }

    /// Returns the latest JSON that [`Object::cache_variant`] stored for `form`, if it still exists.
    pub fn variant<T>(&self, form: &Arc<T>) -> Option<Variant> {
        let variants = self.variants.get()?.lock();
        variants
            .iter()
            .rev()
            .filter(|cached| cached.has_form(form))
            .find_map(|cached| cached.json.upgrade())
    }

    /// Caches JSON for as long as both this object version and `form` exist, if the budget allows. Otherwise it is
    /// found only while the result is kept.
    #[must_use]
    pub fn cache_variant<T: Send + Sync + 'static>(&self, form: &Arc<T>, json: Bytes) -> Variant {
        let mut variants = self.variants.get_or_init(Box::default).lock();
        for replaced in variants.iter_mut().filter(|cached| cached.has_form(form)) {
            replaced.retained = None;
        }
        variants.retain(|cached| cached.form.strong_count() > 0 && cached.json.strong_count() > 0);

        let json = Arc::new(json);
        let retained = BUDGET.reserve(json.len()).map(|reservation| (json.clone(), reservation));
        variants.push(CachedVariant {
            form: Arc::<T>::downgrade(form),
            json: Arc::downgrade(&json),
            retained,
        });
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value;

    #[test]
    fn a_variant_beyond_the_budget_lasts_while_it_is_held() {
        let object = Object::decode("a", &value::pack(b"{}", 1), 1, 1, &[]).unwrap();
        let form = Arc::new(());
        let found = || object.variant(&form).map(|json| json.len());
        drop(object.cache_variant(&form, vec![0; 1].into()));
        assert_eq!((found(), object.variant(&Arc::new(()))), (Some(1), None));

        let small = object.variant(&form);
        let large = object.cache_variant(&form, vec![0; BUDGET_BYTES + 1].into());
        assert_eq!(found(), Some(BUDGET_BYTES + 1));
        drop(large);
        assert_eq!(found(), Some(1), "a request that holds the replaced variant still finds one");
        drop(small);
        assert_eq!(found(), None);
    }
}
