//! Finds an object that uses a protected one.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::metadata::object_meta;
use kuorum_platform::ttl_cache::TtlCache;

use super::uses::{Use, UsesFn};
use crate::context::Context;
use crate::{ControllerError, caches};

const DECODED_MAX: usize = 100_000;
const DECODED_TTL: Duration = Duration::from_secs(60);

/// The resources whose objects may use a protected one.
pub struct Users {
    sources: Vec<Source>,
    uses: UsesFn,
}

struct Source {
    plural: &'static str,
    resource: Resource,
    /// By the user's key. A namespace's PVCs are often deleted together, and each would decode all of its pods.
    decoded: TtlCache<String, Arc<Decoded>>,
}

struct Decoded {
    revision: u64,
    uses: Vec<Use>,
}

impl Users {
    pub fn new(context: &Context, plurals: &[&'static str], uses: UsesFn) -> Result<Self, ApiError> {
        let mut sources = Vec::new();
        for plural in plurals {
            sources.push(Source {
                plural,
                resource: context.resource("", plural)?,
                decoded: TtlCache::new(DECODED_MAX),
            });
        }
        Ok(Users { sources, uses })
    }

    pub fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.sources.iter().map(|source| &source.resource)
    }

    /// Names a user of `object`, such as `pods/shop/web-0`.
    pub async fn find(&self, object: &Object) -> Result<Option<String>, ControllerError> {
        let controller = controller_uid(object);
        let is_match = |used: &Use| used.key == object.key() && (used.owner.is_none() || used.owner == controller);

        if self.sources.is_empty() {
            let is_bound = (self.uses)(&object.value()).iter().any(is_match);
            return Ok(is_bound.then(|| "the PVC that it is bound to".to_owned()));
        }

        for source in &self.sources {
            // An object that cannot be decrypted might be a user.
            source.resource.check_all_readable(object.namespace())?;

            for user in caches::objects_in(&source.resource, object.namespace())? {
                if source.decode(&user, self.uses).uses.iter().any(is_match) {
                    return Ok(Some(format!("{}/{}", source.plural, user.key())));
                }
                checkpoint().await;
            }
        }
        Ok(None)
    }
}

impl Source {
    fn decode(&self, user: &Object, uses: UsesFn) -> Arc<Decoded> {
        if let Some(known) = self.decoded.get(user.key()).filter(|known| known.revision == user.revision()) {
            return known;
        }
        let decoded = Arc::new(Decoded { revision: user.revision(), uses: uses(&user.value()) });
        self.decoded.put(user.key().to_owned(), decoded.clone(), DECODED_TTL);
        decoded
    }
}

fn controller_uid(object: &Object) -> Option<String> {
    let value = object.value();
    let controller = object_meta(&value)
        .owner_references()
        .iter()
        .find(|owner| owner.controller() == Some(true))?;
    Some(controller.uid().to_owned())
}
