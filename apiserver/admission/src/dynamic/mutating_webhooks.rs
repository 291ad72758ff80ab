//! The MutatingAdmissionWebhook plugin calls the matching webhooks serially; each receives the previous webhook's
//! output.

use std::sync::Arc;

use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_audit::Record;
use kuorum_cache::Resource;
use kuorum_schema::{Value, json};

use super::configuration::Matched;
use super::manifests::{Manifests, Source};
use super::versioned::{VersionedRequest, VersionedRequests};
use super::webhook::{Hook, WebhookOutcome, Webhooks};
use crate::latency::Phase;
use crate::{AdmissionFuture, Plugin, Review};

const SOURCE: Source = Source {
    plugin: "MutatingAdmissionWebhook",
    resources: &["mutatingwebhookconfigurations"],
    gate: None,
};

pub struct MutatingWebhooks(Webhooks);

impl Plugin for MutatingWebhooks {
    fn name(&self) -> &'static str {
        SOURCE.plugin
    }

    fn is_dynamic(&self) -> bool {
        true
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.configurations.observe(app, "mutatingwebhookconfigurations")
    }

    fn manifests(&self) -> Option<&Arc<Manifests>> {
        self.0.index.manifests.as_ref()
    }

    fn matches_deletion(&self, review: &Review<'_>, _old: &Value) -> bool {
        self.0.matching(review).is_some()
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        Some(Box::pin(self.dispatch(self.0.matching(review)?, review, object, old)))
    }
}

impl MutatingWebhooks {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        Webhooks::new(Phase::Admit, &SOURCE, settings).map(MutatingWebhooks)
    }

    async fn dispatch(
        &self,
        hooks: Vec<Matched<Hook>>,
        review: &mut Review<'_>,
        mut object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let mut versions = VersionedRequests::default();
        review.webhooks.begin_pass(object.as_deref());
        for (hook, version) in hooks {
            let id = || format!("{}/{}", hook.configuration, hook.name);
            let is_due = !review.is_reinvocation() || review.webhooks.should_reinvoke(&id());
            // Match conditions are evaluated in both passes, and can fail on the mutated object.
            if !is_due && hook.conditions.is_empty() {
                continue;
            }
            let matching = hook
                .request_if_matching(review, &version, &mut versions, object.as_deref(), old)
                .await?;
            let Some(versioned) = matching else { continue };
            if !is_due {
                continue;
            }

            let changed = self
                .mutate(&hook, review, &mut versions, &versioned, object.as_deref_mut())
                .await;
            let mutated = matches!(changed, Ok(true));
            self.annotate(&hook, review, "mutation", |_| {
                Some(annotation_json(&hook, &format!("\"mutated\":{mutated}")))
            });
            if changed? {
                review.webhooks.object_changed();
                review.request_reinvocation();
            }

            if hook.reinvoke_if_needed {
                review.webhooks.add_reinvocable(id());
            }
        }

        review.webhooks.end_pass(object.as_deref());
        Ok(())
    }

    /// Calls one webhook, applies its patch and returns whether the object changed.
    async fn mutate(
        &self,
        hook: &Arc<Hook>,
        review: &mut Review<'_>,
        versions: &mut VersionedRequests,
        versioned: &VersionedRequest,
        object: Option<&mut Value>,
    ) -> Result<bool, ApiError> {
        let (patch, text) = match hook.invoke(review, versioned).await? {
            WebhookOutcome::Patched(patch, text) => (patch, text),
            WebhookOutcome::Allowed => return Ok(false),
            WebhookOutcome::FailedOpen => {
                self.annotate(hook, review, "failed-open.mutation", |_| Some(hook.name.clone()));
                return Ok(false);
            }
        };

        let Some(object) = object else {
            let reason = "attempted to modify the object, which is not supported for this operation";
            return Err(
                ApiError::internal(format!("admission webhook {:?} {reason}", hook.name)).caused_by(hook.dependency())
            );
        };

        let patched = patch.apply(versioned.object.clone()).map_err(ApiError::internal);
        let (mutated, _) = patched.and_then(|patched| versioned.decode(patched)).map_err(|error| {
            error
                .caused_by(hook.dependency())
                .explained("its patch does not yield a valid object")
        })?;
        // A patch can contain Secret data, so it is audited only at levels that include the request object.
        self.annotate(hook, review, "patch", |record| {
            if !record.wants_request_object() {
                return None;
            }
            let patch: Value = serde_json::from_slice(&text).ok()?;
            Some(annotation_json(hook, &format!("\"patch\":{patch},\"patchType\":\"JSONPatch\"")))
        });
        versions.apply_mutation(review, versioned, mutated, object).await
    }

    fn annotate(
        &self,
        hook: &Arc<Hook>,
        review: &Review<'_>,
        prefix: &str,
        value: impl FnOnce(&Record) -> Option<String>,
    ) {
        audit::with_record(|record| {
            if let Some(value) = value(record) {
                let round = u8::from(review.is_reinvocation());
                let index = self.0.position(hook);
                review.annotate(format!("{prefix}.webhook.admission.k8s.io/round_{round}_index_{index}"), value);
            }
        });
    }
}

/// Formats the JSON of an audit annotation, with its members in kube-apiserver's order.
fn annotation_json(hook: &Hook, members: &str) -> String {
    format!("{{\"configuration\":{},\"webhook\":{},{members}}}", json!(hook.configuration), json!(hook.name))
}
