//! Caches authenticated tokens for a few seconds, so that a client's next request does not verify the signature again.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kuorum_platform::ttl_cache::TtlCache;
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

use super::Authenticated;
use super::objects::Objects;
use super::service_account::ObjectDependencies;

/// How long a token is cached, as in kube-apiserver.
const TTL: Duration = Duration::from_secs(10);
/// The cache capacity. When it is reached, expired entries are evicted, or all entries if that is not enough.
const TOKENS_MAX: usize = 32 * 1024;

struct Entry {
    authenticated: Arc<Authenticated>,
    dependencies: ObjectDependencies,
}

/// Maps tokens to users. Only successful authentications are cached.
pub struct TokenCache {
    entries: TtlCache<Box<str>, Arc<Entry>, Xxh3DefaultBuilder>,
}

impl Default for TokenCache {
    fn default() -> Self {
        TokenCache { entries: TtlCache::new(TOKENS_MAX) }
    }
}

impl TokenCache {
    /// Returns a cached result, unless it has expired or an object that it depends on has changed.
    pub fn get(&self, token: &str, objects: &Objects) -> Option<Arc<Authenticated>> {
        let entry = self.entries.get(token)?;
        entry.dependencies.is_current(objects).then(|| entry.authenticated.clone())
    }

    /// Clears the cache, for when previously accepted tokens may have become invalid.
    pub fn clear(&self) {
        self.entries.clear();
    }

    pub fn put(&self, token: &str, authenticated: Arc<Authenticated>, dependencies: ObjectDependencies) {
        let ttl = time_to_live(authenticated.expires, SystemTime::now());
        self.entries
            .put(token.into(), Arc::new(Entry { authenticated, dependencies }), ttl);
    }
}

/// Returns how long a token that `expires` at this Unix time may be cached.
fn time_to_live(expires: Option<i64>, now: SystemTime) -> Duration {
    let Some(expires) = expires else { return TTL };
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Duration::from_secs(expires.try_into().unwrap_or(0))
        .saturating_sub(now)
        .min(TTL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_cached_beyond_its_expiry() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(100_750);
        for (expires, millis) in
            [(None, 10_000), (Some(i64::MAX), 10_000), (Some(101), 250), (Some(100), 0), (Some(-1), 0)]
        {
            assert_eq!(time_to_live(expires, now).as_millis(), millis, "{expires:?}");
        }
    }
}
