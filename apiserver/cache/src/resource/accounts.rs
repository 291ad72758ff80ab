//! Charges what a resource's objects take to their namespaces.

use std::sync::Arc;

use super::Resource;
use crate::context::Context;
use crate::memory::reserve::{NAMESPACES, Occupant};
use crate::object::Object;
use crate::observer::Change;

impl Resource {
    /// Records that events have changed objects.
    pub(super) fn charge(&self, changes: &[Change]) {
        let Some(context) = self.accounting_context() else { return };
        let prefix = &self.spec().prefix;
        let stored_bytes = |object: &Arc<Object>| prefix.len() + object.key().len() + object.json_len();

        let mut ledgers = context.memory.ledgers.lock();
        for Change { before, after, .. } in changes {
            let Some(object) = after.as_ref().or(before.as_ref()) else {
                continue;
            };
            let cached = self.exchange_estimates(before.iter(), after.iter());
            let stored = after
                .as_ref()
                .map_or(0, stored_bytes)
                .wrapping_sub(before.as_ref().map_or(0, stored_bytes));
            ledgers.record(Occupant::name(prefix, object.namespace()), cached, stored.cast_signed());

            if prefix == NAMESPACES && before.is_some() != after.is_some() {
                ledgers.memory.record_namespace(object.name(), after.is_some());
                ledgers.quota.record_namespace(object.name(), after.is_some());
            }
        }
    }

    /// Records that a load, an eviction or a repacking has changed objects, which is no namespace's doing.
    pub(super) fn revise_estimate<'a>(
        &self,
        removed: impl Iterator<Item = &'a Arc<Object>>,
        added: impl Iterator<Item = &'a Arc<Object>>,
    ) {
        if let Some(context) = self.accounting_context() {
            let cached = self.exchange_estimates(removed, added);
            context.memory.ledgers.lock().revise_objects(cached);
        }
    }

    /// Events have no account, because they can leave memory entirely.
    fn accounting_context(&self) -> Option<Arc<Context>> {
        self.shared.context.upgrade().filter(|_| !self.may_be_uncached())
    }

    fn exchange_estimates<'a>(
        &self,
        removed: impl Iterator<Item = &'a Arc<Object>>,
        added: impl Iterator<Item = &'a Arc<Object>>,
    ) -> isize {
        let added: usize = added.map(|object| object.enter_cache()).sum();
        let removed: usize = removed.map(|object| object.leave_cache()).sum();
        (added.cast_signed() - removed.cast_signed()) * self.weight().cast_signed()
    }

    /// Returns the memory that the stored `value` would add under the store key `key`. That can be far less than
    /// its length, and also more than the length that it adds: a Pod may share less with its replicas.
    pub fn added_bytes(&self, key: &str, value: &[u8]) -> usize {
        let (Ok(view), Some(key)) = (self.view(), self.relative_key(key.as_bytes())) else {
            return 0;
        };
        let old = view.peek_key(key);
        let (created, revision) = old.as_ref().map_or((0, 0), |old| (old.create_revision(), old.revision()));
        let new = Object::decode(key, value, created, revision, &self.spec().fields);
        self.weight() * new.map_or(value.len(), |new| self.kept_part(Arc::new(new)).bytes_beyond(old.as_deref()))
    }
}
