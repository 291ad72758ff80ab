//! The ValidatingAdmissionWebhook plugin calls all matching webhooks concurrently and returns the first rejection to
//! arrive.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_cache::Resource;
use kuorum_schema::Value;

use super::configuration::Matched;
use super::manifests::{Manifests, Source};
use super::versioned::VersionedRequests;
use super::webhook::{Hook, WebhookOutcome, Webhooks};
use crate::latency::Phase;
use crate::{AdmissionFuture, Plugin, Review};

const SOURCE: Source = Source {
    plugin: "ValidatingAdmissionWebhook",
    resources: &["validatingwebhookconfigurations"],
    gate: None,
};

pub struct ValidatingWebhooks(Webhooks);

impl Plugin for ValidatingWebhooks {
    fn name(&self) -> &'static str {
        SOURCE.plugin
    }

    fn is_dynamic(&self) -> bool {
        true
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.configurations.observe(app, "validatingwebhookconfigurations")
    }

    fn manifests(&self) -> Option<&Arc<Manifests>> {
        self.0.index.manifests.as_ref()
    }

    fn matches_deletion(&self, review: &Review<'_>, _old: &Value) -> bool {
        self.0.matching(review).is_some()
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        Some(Box::pin(self.dispatch(self.0.matching(review)?, review, object, old)))
    }
}

impl ValidatingWebhooks {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        Webhooks::new(Phase::Validate, &SOURCE, settings).map(ValidatingWebhooks)
    }

    async fn dispatch(
        &self,
        hooks: Vec<Matched<Hook>>,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let mut versions = VersionedRequests::default();
        let calls = FuturesUnordered::new();
        for (hook, version) in hooks {
            let Some(versioned) = hook.request_if_matching(review, &version, &mut versions, object, old).await? else {
                continue;
            };

            let index = calls.len();
            calls.push(async move {
                if let WebhookOutcome::FailedOpen = hook.invoke(review, &versioned).await? {
                    review.annotate(
                        format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}"),
                        &hook.name,
                    );
                }
                Ok(())
            });
        }

        // Wait for every webhook, so that all warnings and audit annotations are recorded.
        calls.collect::<Vec<_>>().await.into_iter().collect()
    }
}
