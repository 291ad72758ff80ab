//! The EventRateLimit plugin limits the rate of Event writes per server, namespace, user or source and object.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use anyhow::bail;
use http::StatusCode;
use kuorum_apiserver_http::status::ApiError;
use kuorum_platform::token_bucket::TokenBucket;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Event;
use kuorum_schema::request::Cause;
use parking_lot::Mutex;
use serde::Deserialize;

use crate::{AdmissionFuture, Operation, Plugin, Review, aggregate, reject, settings};

const VERSIONS: [(&str, &str); 1] = [("eventratelimit.admission.k8s.io/v1alpha1", "Configuration")];
/// The default for `cacheSize`, the number of keys tracked per limit.
const DEFAULT_CACHE_SIZE: usize = 4096;

/// The key by which a limit is partitioned.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
enum LimitType {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Limit {
    #[serde(rename = "type")]
    kind: LimitType,
    /// The sustained rate, in events per second.
    qps: u32,
    /// The token bucket's capacity.
    burst: u32,
    /// The number of keys to track; 0 selects the default.
    #[serde(default)]
    cache_size: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    limits: Vec<Limit>,
}

/// A limit and its token buckets.
struct Enforcer {
    limit: Limit,
    buckets: Mutex<Buckets>,
}

pub struct EventRateLimit(Vec<Enforcer>);

impl EventRateLimit {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let Configuration { limits } = settings::decode_lenient(settings, &VERSIONS)?;
        if limits.is_empty() {
            bail!("limits: Invalid value: must not be empty");
        }
        if let Some(index) = limits.iter().position(|limit| limit.qps == 0 || limit.burst == 0) {
            bail!("limits[{index}]: qps and burst must be positive");
        }

        let enforcer = |limit: Limit| Enforcer { buckets: Mutex::default(), limit };
        Ok(EventRateLimit(limits.into_iter().map(enforcer).collect()))
    }

    /// Takes a token from every limit. The error lists the limits that are exhausted.
    fn try_acquire(&self, key: impl Fn(LimitType) -> String, now: Instant) -> Result<(), String> {
        let mut errors = Vec::new();
        for Enforcer { limit, buckets } in &self.0 {
            let key = key(limit.kind);
            if !buckets.lock().try_acquire(&key, limit, now) {
                errors.push(too_many_requests(&format!("limit reached on type {:?} for key {key}", limit.kind)));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(aggregate(&errors)) }
    }
}

impl Plugin for EventRateLimit {
    fn name(&self) -> &'static str {
        "EventRateLimit"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        // Dry runs are exempt because they store nothing.
        if review.dry_run || !review.is_operation_on(&[Operation::Create, Operation::Update], "", "Event") {
            return None;
        }

        let event = object?;
        let key = |kind| match kind {
            LimitType::Server => String::new(),
            LimitType::Namespace => review.namespace.to_owned(),
            LimitType::User => review.request.user.name.clone(),
            LimitType::SourceAndObject => source_and_object(Event::of(event)),
        };
        let reason = self.try_acquire(key, Instant::now()).err()?;
        let cause = Cause::Ordinary("EventRateLimit rejects Events");
        Some(reject(ApiError::failure(
            cause,
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            too_many_requests(&reason),
        )))
    }
}

/// Adds upstream's prefix, which precedes each error as well as the aggregate.
fn too_many_requests(reason: &str) -> String {
    format!("Too many requests: {reason}")
}

fn source_and_object(event: &Event) -> String {
    let source = event.source();
    let object = event.involved_object();
    [
        source.component(),
        source.host(),
        object.kind(),
        object.namespace(),
        object.name(),
        object.uid(),
        object.api_version(),
    ]
    .concat()
}

/// The token bucket for one key.
struct Bucket {
    tokens: TokenBucket,
    /// The sequence number of the last use, for LRU eviction.
    last_use: u64,
}

/// An LRU cache of token buckets. An evicted key starts again with a full bucket.
#[derive(Default)]
struct Buckets {
    by_key: HashMap<String, Bucket>,
    by_use: BTreeMap<u64, String>,
    uses: u64,
}

impl Buckets {
    fn try_acquire(&mut self, key: &str, limit: &Limit, now: Instant) -> bool {
        self.uses += 1;
        let fresh = || Bucket {
            tokens: TokenBucket::new(f64::from(limit.qps), limit.burst, now.into()),
            last_use: 0,
        };
        let bucket = self.by_key.entry(key.to_owned()).or_insert_with(fresh);
        self.by_use.remove(&bucket.last_use);
        bucket.last_use = self.uses;
        self.by_use.insert(self.uses, key.to_owned());

        let allowed = bucket.tokens.try_take(now.into());

        let capacity = if limit.cache_size == 0 {
            DEFAULT_CACHE_SIZE
        } else {
            limit.cache_size
        };
        while self.by_key.len() > capacity {
            let Some((_, oldest)) = self.by_use.pop_first() else { break };
            self.by_key.remove(&oldest);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kuorum_schema::json;

    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    fn plugin(limits: Value) -> anyhow::Result<EventRateLimit> {
        let mut settings = json!({"apiVersion": VERSIONS[0].0, "kind": VERSIONS[0].1});
        settings["limits"] = limits;
        EventRateLimit::new(Some(&settings))
    }

    #[test]
    fn allows_a_burst_then_the_sustained_rate() {
        let limit = plugin(json!([{"type": "Namespace", "qps": 2, "burst": 3}])).unwrap();
        let start = Instant::now();
        let try_acquire =
            |key: &str, after: u64| limit.try_acquire(|_| key.to_owned(), start + Duration::from_millis(after));
        for _ in 0..3 {
            assert_eq!(try_acquire("a", 0), Ok(()));
        }

        let exhausted = Err("Too many requests: limit reached on type Namespace for key a".to_owned());
        assert_eq!(try_acquire("a", 0), exhausted);
        assert_eq!(try_acquire("b", 0), Ok(()));
        assert_eq!(try_acquire("a", 499), exhausted);
        assert!(try_acquire("a", 1000).is_ok());

        // Tokens never accumulate beyond the burst size.
        for _ in 0..3 {
            assert!(try_acquire("a", 1_000_000).is_ok());
        }
        assert_eq!(try_acquire("a", 1_000_000), exhausted);
    }

    #[test]
    fn least_recently_used_keys_are_evicted() {
        let limit = plugin(json!([{"type": "User", "qps": 1, "burst": 1, "cacheSize": 2}])).unwrap();
        let now = Instant::now();
        let try_acquire = |key: &str| limit.try_acquire(|_| key.to_owned(), now).is_ok();
        assert!(try_acquire("a") && try_acquire("b") && !try_acquire("a"));
        assert!(try_acquire("c"), "b is evicted now");
        assert!(!try_acquire("a") && try_acquire("b"));
        assert_eq!(limit.0[0].buckets.lock().by_key.len(), 2);
    }

    #[test]
    fn invalid_configuration_is_rejected() {
        let error = EventRateLimit::new(None).map(drop).unwrap_err().to_string();
        assert!(error.contains("must not be empty"), "{error}");
        for (bad, expected) in [
            (json!([]), "must not be empty"),
            (json!([{"type": "Odd", "qps": 1, "burst": 1}]), "unknown variant `Odd`"),
            (json!([{"type": "User", "qps": 0, "burst": 1}]), "qps and burst must be positive"),
        ] {
            let error = plugin(bad).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn source_and_object_key_joins_their_fields() {
        let event = json!({"source": {"component": "c", "host": "h"}, "involvedObject": {"kind": "K", "name": "n", "uid": "u", "namespace": "s", "apiVersion": "v1"}});
        assert_eq!(source_and_object(Event::of(&event)), "chKsnuv1");
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "{apiVersion: eventratelimit.admission.k8s.io/v1alpha1, kind: Configuration,
            limits: [{type: User, qps: 1, burst: 1, cacheSize: 1}, {type: Server, qps: 1, burst: 1}]}";
        assert_fields_have_effects(&shape::<Configuration>(), &[example], |settings| {
            let plugin = EventRateLimit::new(Some(settings)).ok()?;
            Some(format!("{:?}", plugin.0.iter().map(|enforcer| &enforcer.limit).collect::<Vec<_>>()))
        });
    }
}
