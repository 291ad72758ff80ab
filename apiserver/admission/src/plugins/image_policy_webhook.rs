//! The ImagePolicyWebhook plugin lets an external backend decide whether a pod's images are allowed.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::webhook::response_text;
use kuorum_diagnostics::foreign_text::{ForeignText, Reader};
use kuorum_diagnostics::record_background_failure;
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::pod_template::container_list;
use kuorum_outbound::{CallError, Client, Kubeconfig};
use kuorum_platform::backoff::RetryPolicy;
use kuorum_platform::problems::Severity;
use kuorum_platform::ttl_cache::TtlCache;
use kuorum_schema::api::core_v1::{Pod, PodSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::request::{Dependency, GuardError};
use kuorum_schema::value::Name;
use kuorum_schema::{Map, Value, json};
use serde::Deserialize;

use crate::{AdmissionFuture, Operation, Plugin, Review, settings};

/// Maximum number of cached responses.
const CACHE_SIZE: usize = 1024;
/// The timeout of one webhook call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Pod annotations whose key contains this string are forwarded in the ImageReview.
const FORWARDED_ANNOTATION: &str = ".image-policy.k8s.io/";
/// The prefix of the plugin's audit annotations.
const AUDIT_PREFIX: &str = "imagepolicywebhook.image-policy.k8s.io/";

pub struct ImagePolicyWebhook {
    client: Client,
    backoff: RetryPolicy,
    allow_ttl: Duration,
    deny_ttl: Duration,
    /// Whether pods are admitted when the webhook call fails.
    default_allow: bool,
    /// Maps the spec of an ImageReview to its status.
    cache: TtlCache<String, Value>,
}

/// The plugin's configuration. `apiVersion` and `kind` are accepted and ignored.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    image_policy: Policy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Policy {
    kube_config_file: String,
    /// In seconds. 0 selects the default and -1 disables caching.
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    /// The delay before the first retry, in milliseconds.
    retry_backoff: i64,
    default_allow: bool,
}

/// Converts a configured duration: -1 means zero, 0 means `default`, and other values must not exceed `max`.
fn normalize_duration(value: i64, unit: Duration, default: Duration, max: Duration) -> anyhow::Result<Duration> {
    match value {
        -1 => Ok(Duration::ZERO),
        0 => Ok(default),
        _ => {
            let value = u32::try_from(value).ok().map(|count| unit.saturating_mul(count));
            value
                .filter(|value| *value <= max)
                .with_context(|| format!("valid value is between {unit:?} and {max:?}"))
        }
    }
}

impl ImagePolicyWebhook {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let settings = settings.context("no config specified")?;
        let Configuration { image_policy } = settings::decode_unversioned(settings.clone())?;
        let kubeconfig = Kubeconfig::load(Path::new(&image_policy.kube_config_file))?;
        let second = Duration::from_secs(1);
        let minute = Duration::from_secs(60);
        let backoff = RetryPolicy::default();
        let initial_delay = normalize_duration(
            image_policy.retry_backoff,
            Duration::from_millis(1),
            backoff.initial_delay,
            5 * minute,
        )?;

        Ok(ImagePolicyWebhook {
            client: Client::from_kubeconfig(&kubeconfig)?,
            backoff: RetryPolicy { initial_delay, ..backoff },
            allow_ttl: normalize_duration(image_policy.allow_ttl, second, 5 * minute, 30 * minute)?,
            deny_ttl: normalize_duration(image_policy.deny_ttl, second, 30 * second, 30 * minute)?,
            default_allow: image_policy.default_allow,
            cache: TtlCache::new(CACHE_SIZE),
        })
    }

    async fn admit_images(&self, review: &Review<'_>, spec: Value) -> Result<(), ApiError> {
        let cache_key = spec.to_string();
        let status = match self.cache.get(&cache_key) {
            Some(status) => status,
            None => match self.call_webhook(review, spec).await {
                Ok(status) => {
                    let ttl = if status["allowed"] == true { self.allow_ttl } else { self.deny_ttl };
                    self.cache.put(cache_key, status.clone(), ttl);
                    status
                }
                Err(GuardError::Failed(error)) if self.default_allow => {
                    tracing::warn!(
                        error = error.shown_to(Reader::Log),
                        "image policy webhook failed; admitting the pod because defaultAllow is set"
                    );
                    record_background_failure(
                        Dependency::ImagePolicyWebhook,
                        Severity::Note,
                        error.shown_to(Reader::Reports),
                    );
                    review.annotate(format!("{AUDIT_PREFIX}failed-open"), "true");
                    return Ok(());
                }
                Err(error) => {
                    let failure = error.into_failure()?;
                    let forbidden = review.forbidden(failure.shown_to(Reader::Client));
                    return Err(forbidden.quoting(failure).caused_by(Dependency::ImagePolicyWebhook));
                }
            },
        };

        for (key, value) in status["auditAnnotations"].as_object().into_iter().flatten() {
            review.annotate(format!("{AUDIT_PREFIX}{key}"), value.as_str().unwrap_or_default());
        }

        match (status["allowed"] == true, status["reason"].as_str().unwrap_or_default()) {
            (true, _) => Ok(()),
            (false, "") => Err(review.forbidden("one or more images rejected by webhook backend")),
            (false, reason) => {
                Err(review.forbidden(format!("image policy webhook backend denied one or more images: {reason}")))
            }
        }
    }

    async fn call_webhook(&self, review: &Review<'_>, spec: Value) -> Result<Value, GuardError<ForeignText>> {
        let image_review = json!({
            "apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview",
            "metadata": {"creationTimestamp": null}, "spec": spec, "status": {"allowed": false},
        });
        review.request.base.take_workers().await?;
        let _step = Step::Call(Dependency::ImagePolicyWebhook).begin();
        let status = self
            .client
            .review(&review.user.name, &image_review, TIMEOUT, self.backoff)
            .await;
        let describe = |error: CallError| {
            response_text(&error, review.secrecy()).unwrap_or_else(|| ForeignText::own(error.to_string()))
        };
        status.map_err(|error| error.map(describe))
    }
}

impl Plugin for ImagePolicyWebhook {
    fn name(&self) -> &'static str {
        "ImagePolicyWebhook"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        if !is_write || !review.is_kind("", "Pod") {
            return None;
        }

        let lists: &[Name] = match review.subresource {
            "" if review.request.app.features().has(Change::INIT_IMAGES_REVIEWED_FIRST) => {
                &[PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS]
            }
            "" => &[PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS],
            "ephemeralcontainers" => &[PodSpec::EPHEMERAL_CONTAINERS],
            _ => return None,
        };
        let spec = image_review_spec(Pod::of(object?), lists, review.namespace);
        Some(Box::pin(self.admit_images(review, spec)))
    }
}

/// Builds the ImageReview spec for the containers in the fields `lists`.
fn image_review_spec(pod: &Pod, lists: &[Name], namespace: &str) -> Value {
    let containers = lists.iter().flat_map(|list| container_list(pod.spec(), *list));
    let images: Vec<Value> = containers.map(|container| json!({"image": container.image()})).collect();
    let forwarded = pod
        .metadata()
        .annotations()
        .iter()
        .filter(|(key, _)| key.contains(FORWARDED_ANNOTATION));
    let annotations: Map = forwarded.map(|(key, value)| (key, value.into())).collect();
    let mut spec = json!({"containers": images, "namespace": namespace});
    if !annotations.is_empty() {
        spec["annotations"] = annotations.into();
    }
    spec
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    #[test]
    fn the_review_has_the_images_and_forwarded_annotations() {
        let pod = json!({
            "metadata": {"annotations": {"team.image-policy.k8s.io/ticket": "7", "other": "x"}},
            "spec": {
                "initContainers": [{"image": "i"}], "containers": [{"image": "a"}, {"image": "b"}],
                "ephemeralContainers": [{"image": "e"}],
            },
        });
        assert_eq!(
            image_review_spec(Pod::of(&pod), &[PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS], "n"),
            json!({
                "containers": [{"image": "a"}, {"image": "b"}, {"image": "i"}], "namespace": "n",
                "annotations": {"team.image-policy.k8s.io/ticket": "7"},
            })
        );
        assert_eq!(
            image_review_spec(Pod::of(&pod), &[PodSpec::EPHEMERAL_CONTAINERS], "n")["containers"],
            json!([{"image": "e"}])
        );
    }

    #[test]
    fn durations_have_defaults_and_bounds() {
        let second = Duration::from_secs(1);
        let minute = Duration::from_secs(60);
        let read = |value| normalize_duration(value, second, 5 * second, minute).ok();
        assert_eq!([-1, 0, 7, 60].map(read), [0, 5, 7, 60].map(|s| Some(Duration::from_secs(s))));
        assert_eq!([-2, 61, i64::MAX].map(read), [None; 3]);
    }

    #[test]
    fn invalid_configuration_is_rejected() {
        let error_for = |settings: Option<Value>| ImagePolicyWebhook::new(settings.as_ref()).err().unwrap().to_string();
        assert_eq!(error_for(None), "no config specified");
        assert!(error_for(Some(json!({"imagePolicy": {"kubeConfigFile": "/none"}}))).contains("/none"));
        assert!(error_for(Some(json!({}))).contains("imagePolicy"));
    }

    #[test]
    fn every_field_has_an_effect() {
        let text = "{current-context: a, contexts: [{name: a, context: {cluster: a}}],
            clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}]}";
        let kubeconfig = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(kubeconfig.path(), text).unwrap();

        let path = kubeconfig.path();
        let example = format!(
            "imagePolicy: {{kubeConfigFile: {path:?}, allowTTL: 1, denyTTL: 1, retryBackoff: 1, defaultAllow: true}}"
        );
        assert_fields_have_effects(&shape::<Configuration>(), &[&example], |settings| {
            let plugin = ImagePolicyWebhook::new(Some(settings)).ok()?;
            Some(format!("{:?}", (plugin.backoff, plugin.allow_ttl, plugin.deny_ttl, plugin.default_allow)))
        });
    }
}
