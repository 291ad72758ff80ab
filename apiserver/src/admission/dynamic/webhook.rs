//! What mutating and validating webhooks share: their settings, the AdmissionReview, the failure policy, metrics.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_outbound::Users;
use kuorum_schema::patch::JsonPatch;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::configured::{Configured, Index, Matched};
use super::expressions::{Expression, Inputs};
use super::matching::Criteria;
use super::reply::Reply;
use super::subject::{Subject, Subjects};
use crate::admission::figures::Side;
use crate::admission::{Review, settings};
use crate::backends::webhook::{Unanswered, Webhook, review_version};
use crate::objects::identity::new_uid;
use crate::status::{ApiError, Details};

const SETTINGS_VERSIONS: [(&str, &str); 2] = [
    ("apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration"),
    ("apiserver.config.k8s.io/v1alpha1", "WebhookAdmission"),
];

/// The webhooks of one side.
pub struct Webhooks {
    side: Side,
    users: Users,
    pub configurations: Arc<Configured<Vec<Arc<Hook>>>>,
    index: Index<Hook>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    kube_config_file: String,
}

impl Webhooks {
    pub fn new(side: Side, settings: Option<&Value>) -> Result<Self, String> {
        let Settings { kube_config_file: file } = settings::versioned(settings, &SETTINGS_VERSIONS)?;
        let users = if file.is_empty() {
            Users::default()
        } else {
            Users::load(file.as_ref()).map_err(|why| why.to_string())?
        };
        Ok(Webhooks { side, users, configurations: Arc::default(), index: Index::default() })
    }

    pub fn matching(&self, review: &Review<'_>) -> Option<Vec<Matched<Hook>>> {
        // Labels are looked at later: one webhook may add what the next selects.
        self.index.matching(review, self.configurations.changes(), |_| false, || self.all())
    }

    /// The place of a webhook among all, for audit annotations.
    pub fn position(&self, hook: &Arc<Hook>) -> usize {
        self.all().iter().position(|other| Arc::ptr_eq(other, hook)).unwrap_or_default()
    }

    fn all(&self) -> Vec<Arc<Hook>> {
        self.configurations.compiled(|configuration| self.compile(configuration)).concat()
    }

    fn compile(&self, configuration: &Value) -> Vec<Arc<Hook>> {
        let hook = |hook: &Value| Hook {
            side: self.side,
            configuration: json::text(configuration, "metadata.name").to_owned(),
            name: json::text(hook, "name").to_owned(),
            criteria: Criteria::of_webhook(hook),
            conditions: Expression::conditions(hook),
            server: Webhook::new(&hook["clientConfig"], &self.users),
            review_version: review_version(json::items(hook, "admissionReviewVersions")),
            timeout: Duration::from_secs(hook["timeoutSeconds"].as_u64().unwrap_or(10)),
            fails_open: hook["failurePolicy"] == "Ignore",
            supports_dry_run: matches!(json::text(hook, "sideEffects"), "None" | "NoneOnDryRun"),
            wants_reinvocation: hook["reinvocationPolicy"] == "IfNeeded",
        };
        json::items(configuration, "webhooks").iter().map(hook).map(Arc::new).collect()
    }
}

pub struct Hook {
    side: Side,
    pub configuration: String,
    pub name: String,
    criteria: Criteria,
    conditions: Vec<Expression>,
    server: Result<Webhook, String>,
    review_version: Option<&'static str>,
    timeout: Duration,
    fails_open: bool,
    supports_dry_run: bool,
    pub wants_reinvocation: bool,
}

impl AsRef<Criteria> for Hook {
    fn as_ref(&self) -> &Criteria {
        &self.criteria
    }
}

/// How a request has passed a webhook.
pub enum Passed {
    Allowed,
    /// With this patch, and its text.
    Patched(JsonPatch, Vec<u8>),
    /// The call has failed, and the failure policy is `Ignore`.
    FailedOpen,
}

impl Hook {
    /// What the webhook is to see, if its selectors and conditions match.
    pub async fn subject(
        &self,
        review: &Review<'_>,
        version: &Arc<Kind>,
        subjects: &mut Subjects,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Option<Arc<Subject>>, ApiError> {
        if !self.criteria.selects(review, object, old).await? {
            return Ok(None);
        }
        let subject = subjects.get(review, version, object, old).await?;
        if self.conditions.is_empty() {
            return Ok(Some(subject));
        }
        let (started, labels) = (Instant::now(), self.labels(review, [("kind", "webhook".to_owned())]));
        let satisfied = Inputs::new(review, &subject).satisfy(&self.conditions).await;
        metrics::histogram!("apiserver_admission_match_condition_evaluation_seconds", &labels)
            .record(started.elapsed());
        let (counter, error) = match satisfied {
            Ok(true) => return Ok(Some(subject)),
            Ok(false) => ("apiserver_admission_match_condition_exclusions_total", None),
            Err(why) => ("apiserver_admission_match_condition_evaluation_errors_total", Some(why)),
        };
        metrics::counter!(counter, &labels).increment(1);
        error.filter(|_| !self.fails_open).map_or(Ok(None), |why| Err(review.forbidden(why)))
    }

    pub async fn ask(&self, review: &Review<'_>, subject: &Subject) -> Result<Passed, ApiError> {
        let (name, started) = (&self.name, Instant::now());
        if review.dry_run && !self.supports_dry_run {
            return Err(ApiError::bad_request(format!("admission webhook {name:?} does not support dry run")));
        }
        let (outcome, code, error_type) = match self.call(review, subject).await {
            Ok(outcome) => {
                let code = outcome.as_ref().map_or_else(|denial| denial.code().as_u16(), |_| 200);
                (outcome, code, "no_error")
            }
            Err(Unanswered { why, code }) => (self.failed(&why), code, "calling_webhook_error"),
        };
        let (code, rejected) = (code.min(600).to_string(), ("rejected", outcome.is_err().to_string()));
        metrics::histogram!(
            "apiserver_admission_webhook_admission_duration_seconds",
            &self.labels(review, [rejected.clone()])
        )
        .record(started.elapsed());
        metrics::counter!(
            "apiserver_admission_webhook_request_total",
            &self.labels(review, [rejected, ("code", code.clone())])
        )
        .increment(1);
        if outcome.is_err() {
            let labels = self.labels(review, [("error_type", error_type.to_owned()), ("rejection_code", code)]);
            metrics::counter!("apiserver_admission_webhook_rejection_count", &labels).increment(1);
        }
        outcome
    }

    fn failed(&self, why: &str) -> Result<Passed, ApiError> {
        let webhook = &self.name;
        if !self.fails_open {
            tracing::warn!(webhook, why, "admission webhook failed; refusing the request (failurePolicy Fail)");
            return Err(ApiError::internal(format!("failed calling webhook {webhook:?}: {why}")));
        }
        tracing::warn!(webhook, why, "admission webhook failed; admitting the request (failurePolicy Ignore)");
        let labels = [("name", webhook.clone()), ("type", self.type_label().to_owned())];
        metrics::counter!("apiserver_admission_webhook_fail_open_count", &labels).increment(1);
        Ok(Passed::FailedOpen)
    }

    /// The webhook's verdict, or why there is none.
    async fn call(&self, review: &Review<'_>, subject: &Subject) -> Result<Result<Passed, ApiError>, Unanswered> {
        let unknown =
            "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)";
        let version = self.review_version.ok_or_else(|| unknown.to_owned())?;
        let server = self.server.as_ref().map_err(|why| format!("could not get REST client: {why}"))?;
        let (call, uid) = (review.call, new_uid());
        let timeout = self.timeout.min(call.deadline.saturating_duration_since(Instant::now()));
        call.request.give_up_seats();
        let answer = server.post(call.app, admission_review(version, &uid, subject), timeout).await;
        let answer =
            answer.map_err(|failed| Unanswered { why: format!("failed to call webhook: {}", failed.why), ..failed })?;
        let reply = Reply::read(&answer).map_err(|why| format!("failed to call webhook: {why}"))?;
        let invalid = |why: String| format!("received invalid webhook response: {why}");
        let reply = reply.ok_or_else(|| invalid("webhook response was absent".to_owned()))?;
        if version == "v1" {
            reply.check(&answer, &uid, self.side).map_err(invalid)?;
        }
        for (key, value) in &reply.audit_annotations {
            review.annotate(format!("{}/{key}", self.name), *value);
        }
        reply.warnings.iter().for_each(|warning| call.warnings.add(*warning));
        if !reply.allowed {
            return Ok(Err(self.denial(reply.status)));
        }
        Ok(Ok(match self.side {
            Side::Admit => {
                reply.json_patch(version)?.map_or(Passed::Allowed, |patch| Passed::Patched(patch, reply.patch))
            }
            Side::Validate => Passed::Allowed,
        }))
    }

    fn denial(&self, status: &Value) -> ApiError {
        let (denied, reason) =
            (format!("admission webhook {:?} denied the request", self.name), json::text(status, "reason"));
        let message = match [json::text(status, "message"), reason].into_iter().find(|why| !why.is_empty()) {
            Some(why) => format!("{denied}: {why}"),
            None => format!("{denied} without explanation"),
        };
        let code = json::int(status, "code").and_then(|code| StatusCode::from_u16(code.max(400).try_into().ok()?).ok());
        let denial = ApiError::bad_request(message).recast(code.unwrap_or(StatusCode::BAD_REQUEST), reason);
        match Details::deserialize(&status["details"]) {
            Ok(details) => denial.with_details(details),
            Err(_) => denial,
        }
    }

    fn type_label(&self) -> &'static str {
        match self.side {
            Side::Admit => "admit",
            Side::Validate => "validating",
        }
    }

    fn labels<const N: usize>(
        &self,
        review: &Review<'_>,
        more: [(&'static str, String); N],
    ) -> Vec<(&'static str, String)> {
        let common = [
            ("name", self.name.clone()),
            ("type", self.type_label().to_owned()),
            ("operation", review.operation.to_string()),
        ];
        common.into_iter().chain(more).collect()
    }
}

fn admission_review(version: &str, uid: &str, subject: &Subject) -> Vec<u8> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Asked<'a> {
        uid: &'a str,
        #[serde(flatten)]
        request: &'a Value,
        object: &'a Value,
        old_object: &'a Value,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct AdmissionReview<'a> {
        kind: &'a str,
        api_version: String,
        request: Asked<'a>,
    }
    let request = Asked { uid, request: &subject.request, object: &subject.object, old_object: &subject.old };
    serde_json::to_vec(&AdmissionReview {
        kind: "AdmissionReview",
        api_version: format!("admission.k8s.io/{version}"),
        request,
    })
    .unwrap_or_default()
}
