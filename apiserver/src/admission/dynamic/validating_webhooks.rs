//! ValidatingAdmissionWebhook: all that match are asked at the same time; the first refusal to arrive counts.

use futures_util::stream::{FuturesUnordered, StreamExt};
use kuorum_cache::Resource;
use serde_json::Value;

use super::configured::Matched;
use super::subject::Subjects;
use super::webhook::{Hook, Passed, Webhooks};
use crate::admission::figures::Side;
use crate::admission::{Plugin, Review, Verdict};
use crate::app::App;
use crate::status::ApiError;

pub struct ValidatingWebhooks(Webhooks);

impl Plugin for ValidatingWebhooks {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.configurations.observe(app, "validatingwebhookconfigurations")
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        Some(Box::pin(self.ask_all(self.0.matching(review)?, review, object, old)))
    }
}

impl ValidatingWebhooks {
    pub fn new(settings: Option<&Value>) -> Result<Self, String> {
        Webhooks::new(Side::Validate, settings).map(ValidatingWebhooks)
    }

    async fn ask_all(
        &self,
        hooks: Vec<Matched<Hook>>,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let (mut subjects, calls) = (Subjects::default(), FuturesUnordered::new());
        for (hook, version) in hooks {
            let Some(subject) = hook.subject(review, &version, &mut subjects, object, old).await? else { continue };
            let index = calls.len();
            calls.push(async move {
                if let Passed::FailedOpen = hook.ask(review, &subject).await? {
                    review.annotate(
                        format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}"),
                        &hook.name,
                    );
                }
                Ok(())
            });
        }
        // All are heard to the end: their warnings and annotations count, too.
        calls.collect::<Vec<_>>().await.into_iter().collect()
    }
}
