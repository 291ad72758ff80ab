//! Compares a resource's indexes and accounts, which are updated change by change, with its objects.

use std::sync::Arc;

use super::Resource;
use super::contents::{ByKey, Contents};
use crate::invariants::{Violation, check_account};
use crate::object::{Object, cached_bytes};
use crate::object_tree::ObjectTree;

impl Resource {
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        let _writer = self.shared.writer.lock();
        self.shared.hub.recent(|recent| recent.check_invariants())?;
        let Some(contents) = self.observed_contents() else {
            return check_account("cached objects", self.cached_bytes(), 0);
        };
        let state = contents.state.load_full();
        state.check_invariants()?;

        if !contents.index_agrees_with(&state.objects) {
            return Err(Violation::WrongIndex("key"));
        }
        if !contents.nodes.read().agrees_with(&state.objects) {
            return Err(Violation::WrongIndex("node"));
        }

        check_account("cached objects", self.cached_bytes(), cached_bytes(state.objects.iter()))
    }
}

impl Contents {
    fn index_agrees_with(&self, objects: &ObjectTree) -> bool {
        let index = self.index.read();
        let is_indexed = |object: &Arc<Object>| {
            index
                .get(object.key())
                .is_some_and(|ByKey(indexed)| Arc::ptr_eq(indexed, object))
        };
        index.len() == objects.len() && objects.iter().all(is_indexed)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::object::Field;
    use crate::observer::Change;
    use crate::policy::CachePolicy;
    use crate::resource::ResourceSpec;
    use crate::snapshot::ResourceState;
    use crate::value;
    use crate::watch::{ChunkLimits, Event, JsonLines, Scope, WatchError, WatchStart};

    /// Returns a resource with the object `a`, both at revision 5.
    fn loaded() -> Resource {
        let spec = ResourceSpec {
            prefix: "/registry/core/things/".into(),
            namespaced: false,
            fields: vec![Field::new("spec.nodeName", |_| "node".to_owned())],
        };
        let resource = Resource::new(spec, CachePolicy::Always, &Arc::default());

        let object = resource.decode_value(b"/registry/core/things/a", &value::named("a"), 5, 5);
        resource.replace(vec![object], 5, &[], tokio::time::Instant::now());
        assert_eq!(resource.check_invariants(), Ok(()));
        resource
    }

    fn violation_after(damage: impl FnOnce(&Resource)) -> Violation {
        let resource = loaded();
        damage(&resource);
        resource.check_invariants().unwrap_err()
    }

    #[test]
    fn damaged_indexes_and_accounts_are_found() {
        let found = violation_after(|resource| resource.contents().unwrap().index.write().clear());
        assert_eq!(found, Violation::WrongIndex("key"));

        let found = violation_after(|resource| {
            let object = resource.view().unwrap().get_key("a");
            resource.contents().unwrap().nodes.write().update(object.as_ref(), None);
        });
        assert_eq!(found, Violation::WrongIndex("node"));

        let found = violation_after(|resource| resource.shared.subtotal.set(1));
        assert_matches!(found, Violation::WrongAccount { account: "cached objects", .. }, "{found}");
    }

    #[test]
    fn a_damaged_state_is_found() {
        let object = loaded().view().unwrap().get_key("a").unwrap();

        let repeated = ResourceState::new(vec![object.clone(), object.clone()], 5);
        assert_eq!(repeated.check_invariants(), Err(Violation::KeyOrder("a".to_owned())));

        let outdated = ResourceState::new(vec![object], 4);
        assert_eq!(outdated.check_invariants(), Err(Violation::FutureRevision { revision: 5, newest: 4 }));

        let miscounted = ResourceState { evicted_bytes: 1, ..ResourceState::default() };
        let expected = Violation::WrongAccount { account: "evicted bodies", balance: 1, counted: 0 };
        assert_eq!(miscounted.check_invariants(), Err(expected));
    }

    #[test]
    fn a_ring_that_is_out_of_order_is_found() {
        let found = violation_after(|resource| {
            for revision in [7, 6] {
                let event = Arc::new(Event::new(revision, None, resource.view().unwrap().get_key("a")));
                resource.shared.hub.recent(|recent| recent.push(event));
            }
        });
        assert_eq!(found, Violation::EventOrder { revision: 6, previous: 7 });
    }

    #[tokio::test]
    async fn changes_that_are_out_of_order_end_a_watch_instead_of_reaching_it() {
        let resource = loaded();
        let watch = resource.watch(WatchStart::After(5), Scope::default(), None, tokio::time::Instant::now());
        let mut watcher = watch.await.unwrap();

        let changes = [7, 6].map(|revision| Change::new(revision, None, resource.view().unwrap().get_key("a")));
        resource.shared.hub.publish(&changes, || {});

        assert_eq!(watcher.chunk(&JsonLines, ChunkLimits::default()).await, Err(WatchError::Closed));
        assert_eq!(resource.check_invariants(), Ok(()));
    }
}
