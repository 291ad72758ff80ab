//! MutatingAdmissionWebhook: those that match are asked one after the other, each about the object as the last has left it.

use std::sync::Arc;

use kuorum_audit::Record;
use kuorum_cache::Resource;
use serde_json::{Value, json};

use super::configured::Matched;
use super::subject::{Subject, Subjects};
use super::webhook::{Hook, Passed, Webhooks};
use crate::admission::figures::Side;
use crate::admission::{Plugin, Review, Verdict};
use crate::app::App;
use crate::audit;
use crate::status::ApiError;

pub struct MutatingWebhooks(Webhooks);

impl Plugin for MutatingWebhooks {
    fn name(&self) -> &'static str {
        "MutatingAdmissionWebhook"
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.configurations.observe(app, "mutatingwebhookconfigurations")
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        Some(Box::pin(self.ask_in_turn(self.0.matching(review)?, review, object, old)))
    }
}

impl MutatingWebhooks {
    pub fn new(settings: Option<&Value>) -> Result<Self, String> {
        Webhooks::new(Side::Admit, settings).map(MutatingWebhooks)
    }

    async fn ask_in_turn(
        &self,
        hooks: Vec<Matched<Hook>>,
        review: &mut Review<'_>,
        mut object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        let mut subjects = Subjects::default();
        review.webhooks.begin(object.as_deref());
        for (hook, version) in hooks {
            let id = || format!("{}/{}", hook.configuration, hook.name);
            if review.is_asked_again() && !review.webhooks.is_due(&id()) {
                continue;
            }
            let Some(subject) = hook.subject(review, &version, &mut subjects, object.as_deref(), old).await? else {
                continue;
            };
            let changed = self.mutate(&hook, review, &mut subjects, &subject, object.as_deref_mut()).await;
            let mutated = matches!(changed, Ok(true));
            self.annotate(&hook, review, "mutation", |_| Some(described(&hook, &format!("\"mutated\":{mutated}"))));
            if changed? {
                review.webhooks.object_changed();
                review.ask_again();
            }
            if hook.wants_reinvocation {
                review.webhooks.subscribe(id());
            }
        }
        review.webhooks.end(object.as_deref());
        Ok(())
    }

    /// Returns whether the webhook has changed the object.
    async fn mutate(
        &self,
        hook: &Arc<Hook>,
        review: &Review<'_>,
        subjects: &mut Subjects,
        subject: &Subject,
        object: Option<&mut Value>,
    ) -> Result<bool, ApiError> {
        let (patch, text) = match hook.ask(review, subject).await? {
            Passed::Patched(patch, text) => (patch, text),
            Passed::Allowed => return Ok(false),
            Passed::FailedOpen => {
                self.annotate(hook, review, "failed-open.mutation", |_| Some(hook.name.clone()));
                return Ok(false);
            }
        };
        let Some(object) = object else {
            let why = "attempted to modify the object, which is not supported for this operation";
            return Err(ApiError::internal(format!("admission webhook {:?} {why}", hook.name)));
        };
        let (mutated, _) = subject.decode(patch.apply(subject.object.clone()).map_err(ApiError::internal)?)?;
        // A patch may hold what a Secret holds.
        self.annotate(hook, review, "patch", |record| {
            let patch: Value = serde_json::from_slice(&text).ok().filter(|_| record.wants_request_object())?;
            Some(described(hook, &format!("\"patch\":{patch},\"patchType\":\"JSONPatch\"")))
        });
        subjects.adopt(review, subject, mutated, object).await
    }

    fn annotate(
        &self,
        hook: &Arc<Hook>,
        review: &Review<'_>,
        what: &str,
        value: impl FnOnce(&Record) -> Option<String>,
    ) {
        audit::note(|record| {
            if let Some(value) = value(record) {
                let (round, index) = (u8::from(review.is_asked_again()), self.0.position(hook));
                review.annotate(format!("{what}.webhook.admission.k8s.io/round_{round}_index_{index}"), value);
            }
        });
    }
}

/// The JSON of an annotation, with its members in kube-apiserver's order.
fn described(hook: &Hook, members: &str) -> String {
    format!("{{\"configuration\":{},\"webhook\":{},{members}}}", json!(hook.configuration), json!(hook.name))
}
