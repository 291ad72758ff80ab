//! Finds an object that uses a protected one.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::index::controller_uid;
use kuorum_cache::{Namespaces, Object, Resource};
use kuorum_platform::ttl_cache::TtlCache;

use super::uses::{Use, UsesFn};
use crate::ControllerError;
use crate::changes::{Changes, Feed};
use crate::context::Context;

/// A namespace has an index only while its protected objects come and go.
const INDEXES_MAX: usize = 4096;
const INDEX_TTL: Duration = Duration::from_secs(300);

/// The resources whose objects may use a protected one.
pub struct Users {
    sources: Vec<Source>,
    uses: UsesFn,
}

struct Source {
    plural: &'static str,
    changes: Changes,
    /// By namespace. Many attempts wait for the one that builds it.
    indexes: TtlCache<String, Arc<tokio::sync::Mutex<Index>>>,
}

/// The users of one namespace.
#[derive(Default)]
struct Index {
    feed: Feed,
    /// By the user's key. Those that use nothing are left out.
    uses: HashMap<Arc<str>, Vec<Use>>,
    /// The keys of the users, by the key of what they use.
    users: HashMap<String, BTreeSet<Arc<str>>>,
}

impl Users {
    pub fn new(context: &Context, plurals: &[&'static str], uses: UsesFn) -> Result<Self, ApiError> {
        let mut sources = Vec::new();
        for plural in plurals {
            sources.push(Source {
                plural,
                changes: Changes::follow(context.resource("", plural)?),
                indexes: TtlCache::new(INDEXES_MAX),
            });
        }
        Ok(Users { sources, uses })
    }

    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.sources.iter().map(|source| source.changes.resource())
    }

    /// Names a user of `object`, such as `pods/shop/web-0`.
    pub async fn find(&self, object: &Object) -> Result<Option<String>, ControllerError> {
        let controller = controller_uid(object);
        let is_match = |used: &Use| used.key == object.key() && (used.owner.is_none() || used.owner == controller);

        if self.sources.is_empty() {
            let is_bound = (self.uses)(&object.value()).iter().any(is_match);
            return Ok(is_bound.then(|| "the PVC that it is bound to".to_owned()));
        }

        let namespace = object.namespace();
        let namespaces = Namespaces::referring_to(object);
        for source in &self.sources {
            // An object that cannot be decrypted might be a user.
            source.changes.resource().check_all_readable(namespaces)?;

            let index = source.indexes.get(namespace).unwrap_or_default();
            source.indexes.put(namespace.to_owned(), index.clone(), INDEX_TTL);
            let mut index = index.lock().await;
            self.update(&mut index, source, namespaces).await?;

            let mut candidates = index.users.get(object.key()).into_iter().flatten();
            if let Some(user) = candidates.find(|user| index.uses.get(*user).into_iter().flatten().any(is_match)) {
                return Ok(Some(format!("{}/{user}", source.plural)));
            }
        }
        Ok(None)
    }

    async fn update(
        &self,
        index: &mut Index,
        source: &Source,
        namespaces: Namespaces<'_>,
    ) -> Result<(), ControllerError> {
        // If this future is dropped, the feed goes with it, and the next attempt starts again.
        let mut feed = std::mem::take(&mut index.feed);
        let update = source.changes.read(namespaces, &mut feed)?;
        if update.is_complete {
            *index = Index::default();
        }

        for (key, user) in update.objects() {
            index.set(&key, user.map(|user| (self.uses)(&user.value())).unwrap_or_default());
            checkpoint().await;
        }
        index.feed = feed;
        Ok(())
    }
}

impl Index {
    fn set(&mut self, user: &str, uses: Vec<Use>) {
        for used in self.uses.remove(user).unwrap_or_default() {
            if self
                .users
                .get_mut(&used.key)
                .is_some_and(|users| users.remove(user) && users.is_empty())
            {
                self.users.remove(&used.key);
            }
        }

        if !uses.is_empty() {
            let user = Arc::<str>::from(user);
            for used in &uses {
                self.users.entry(used.key.clone()).or_default().insert(user.clone());
            }
            self.uses.insert(user, uses);
        }
    }
}
