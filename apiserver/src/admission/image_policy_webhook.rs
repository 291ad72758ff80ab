//! ImagePolicyWebhook: a server of the administrator's says whether a pod's images may be used.

use std::path::Path;
use std::time::Duration;

use kuorum_kinds::value as json;
use kuorum_outbound::{Answers, Backoff, Client, Kubeconfig};
use kuorum_schema::configuration;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Operation, Plugin, Review, Verdict};

/// Answers remembered at once.
const ANSWERS_MAX: usize = 1024;
/// Of one call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Annotations of a pod that its review shows.
const SHOWN: &str = ".image-policy.k8s.io/";
/// Of annotations that the plugin puts on audit events.
const AUDIT_PREFIX: &str = "imagepolicywebhook.image-policy.k8s.io/";

pub struct ImagePolicyWebhook {
    client: Client,
    backoff: Backoff,
    allow_ttl: Duration,
    deny_ttl: Duration,
    /// Whether images are used when the webhook cannot be asked.
    default_allow: bool,
    /// The status of a review by its spec.
    answers: Answers<String, Value>,
}

/// The settings. `apiVersion` and `kind` may be given, and say nothing.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    image_policy: Policy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Policy {
    kube_config_file: String,
    /// Seconds; 0: the default, -1: answers are not remembered.
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    /// Milliseconds before the second attempt.
    retry_backoff: i64,
    default_allow: bool,
}

/// A duration of the settings: what 0 means, and its bounds.
fn duration(given: i64, unit: Duration, default: Duration, longest: Duration) -> Result<Duration, String> {
    match given {
        -1 => Ok(Duration::ZERO),
        0 => Ok(default),
        _ => {
            let given = u32::try_from(given).ok().map(|count| unit.saturating_mul(count));
            given
                .filter(|given| *given <= longest)
                .ok_or_else(|| format!("valid value is between {unit:?} and {longest:?}"))
        }
    }
}

impl ImagePolicyWebhook {
    pub fn new(settings: Option<&Value>) -> Result<Self, String> {
        let settings = settings.ok_or("no config specified")?;
        // Unknown fields mean nothing here, as in the real server.
        let (Configuration { image_policy }, _) = configuration::File::from(settings.clone()).decode()?;
        let kubeconfig = Kubeconfig::load(Path::new(&image_policy.kube_config_file)).map_err(|e| e.to_string())?;
        let (second, minute) = (Duration::from_secs(1), Duration::from_secs(60));
        let backoff = Backoff::default();
        let first = duration(image_policy.retry_backoff, Duration::from_millis(1), backoff.first, 5 * minute)?;
        Ok(ImagePolicyWebhook {
            client: Client::of(&kubeconfig).map_err(|e| e.to_string())?,
            backoff: Backoff { first, ..backoff },
            allow_ttl: duration(image_policy.allow_ttl, second, 5 * minute, 30 * minute)?,
            deny_ttl: duration(image_policy.deny_ttl, second, 30 * second, 30 * minute)?,
            default_allow: image_policy.default_allow,
            answers: Answers::new(ANSWERS_MAX),
        })
    }

    async fn ask_backend(&self, review: &Review<'_>, spec: Value) -> Result<(), String> {
        let question = spec.to_string();
        let status = match self.answers.get(&question) {
            Some(status) => status,
            None => match self.ask(spec).await {
                Ok(status) => {
                    let ttl = if json::flag(&status, "allowed") { self.allow_ttl } else { self.deny_ttl };
                    self.answers.put(question, status.clone(), ttl);
                    status
                }
                Err(error) if self.default_allow => {
                    tracing::warn!(error, "image policy webhook failed; admitting the pod because defaultAllow is set");
                    review.annotate(format!("{AUDIT_PREFIX}failed-open"), "true");
                    return Ok(());
                }
                Err(error) => return Err(error),
            },
        };
        for (key, value) in json::entries(&status, "auditAnnotations") {
            review.annotate(format!("{AUDIT_PREFIX}{key}"), value.as_str().unwrap_or_default());
        }
        match (json::flag(&status, "allowed"), json::text(&status, "reason")) {
            (true, _) => Ok(()),
            (false, "") => Err("one or more images rejected by webhook backend".to_owned()),
            (false, why) => Err(format!("image policy webhook backend denied one or more images: {why}")),
        }
    }

    async fn ask(&self, spec: Value) -> Result<Value, String> {
        let image_review = json!({
            "apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview",
            "metadata": {"creationTimestamp": null}, "spec": spec, "status": {"allowed": false},
        });
        let answer = self.backoff.run(|| self.client.post(&image_review, TIMEOUT)).await;
        answer.map(|answer| json::get(&answer, "status").clone()).map_err(|error| error.to_string())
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
    ) -> Option<Verdict<'a>> {
        let written = matches!(review.operation, Operation::Create | Operation::Update);
        if !written || !review.is("", "Pod") {
            return None;
        }
        let lists: &[&str] = match review.subresource {
            "" => &["containers", "initContainers"],
            "ephemeralcontainers" => &["ephemeralContainers"],
            _ => return None,
        };
        let spec = spec(object?, lists, review.namespace);
        Some(Box::pin(async move { self.ask_backend(review, spec).await.map_err(|why| review.forbidden(why)) }))
    }
}

/// What is asked about a pod: the images of some of its containers.
fn spec(pod: &Value, lists: &[&str], namespace: &str) -> Value {
    let containers = lists.iter().flat_map(|list| json::items(json::get(pod, "spec"), list));
    let images: Vec<Value> = containers.map(|container| json!({"image": json::text(container, "image")})).collect();
    let shown = json::entries(pod, "metadata.annotations").filter(|(key, _)| key.contains(SHOWN));
    let annotations: Map<String, Value> = shown.map(|(key, value)| (key.to_owned(), value.clone())).collect();
    let mut spec = json!({"containers": images, "namespace": namespace});
    if !annotations.is_empty() {
        json::set(&mut spec, "annotations", annotations);
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_has_the_images_and_what_concerns_them() {
        let pod = json!({
            "metadata": {"annotations": {"team.image-policy.k8s.io/ticket": "7", "other": "x"}},
            "spec": {
                "initContainers": [{"image": "i"}], "containers": [{"image": "a"}, {"image": "b"}],
                "ephemeralContainers": [{"image": "e"}],
            },
        });
        assert_eq!(
            spec(&pod, &["containers", "initContainers"], "n"),
            json!({
                "containers": [{"image": "a"}, {"image": "b"}, {"image": "i"}], "namespace": "n",
                "annotations": {"team.image-policy.k8s.io/ticket": "7"},
            })
        );
        assert_eq!(spec(&pod, &["ephemeralContainers"], "n")["containers"], json!([{"image": "e"}]));
    }

    #[test]
    fn durations_have_defaults_and_bounds() {
        let (second, minute) = (Duration::from_secs(1), Duration::from_secs(60));
        let read = |given| duration(given, second, 5 * second, minute).ok();
        assert_eq!([-1, 0, 7, 60].map(read), [0, 5, 7, 60].map(|s| Some(Duration::from_secs(s))));
        assert_eq!([-2, 61, i64::MAX].map(read), [None; 3]);
    }

    #[test]
    fn settings_that_lead_nowhere_are_refused() {
        let refused = |settings: Option<Value>| ImagePolicyWebhook::new(settings.as_ref()).err().unwrap();
        assert_eq!(refused(None), "no config specified");
        assert!(refused(Some(json!({"imagePolicy": {"kubeConfigFile": "/none"}}))).contains("/none"));
        assert!(refused(Some(json!({}))).contains("imagePolicy"));
    }
}
