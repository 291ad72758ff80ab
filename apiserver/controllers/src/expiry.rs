//! The controllers that delete old CertificateSigningRequests, old PodCertificateRequests and finished Jobs.
//!
//! They do not poll: each changed object is scheduled for its expiry time and checked again then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock::unix_now;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Object, Resource};
use kuorum_certificates::{pem, summarize};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{Job, JobCondition};
use kuorum_schema::api::certificates_v1::CertificateSigningRequest;
use kuorum_schema::time::Timestamp;

use super::queue::Queue;
use super::{Controller, collection_path};

/// The delay before a failed delete is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long completed and pending CSRs are kept, in seconds, as in kube-controller-manager.
const COMPLETED_SECONDS: i64 = 3600;
const PENDING_SECONDS: i64 = 24 * 3600;
/// How long a PodCertificateRequest is kept, in seconds.
const POD_REQUEST_SECONDS: i64 = 15 * 60;

/// Returns an object's expiry as a Unix time, or `None` if it does not expire in its current state.
type ExpiryFn = fn(&Value) -> Option<i64>;

pub struct ExpiryController {
    client: Client,
    kind: Arc<Kind>,
    objects: Resource,
    expires_at: ExpiryFn,
    /// The propagation policy of the delete.
    propagation: &'static str,
    queue: Arc<Queue>,
}

/// Deletes a CSR an hour after it was issued, denied or failed, when its certificate expires, or after a day if it is
/// still pending.
pub fn signing_requests(app: Arc<App>) -> Result<ExpiryController, ApiError> {
    ExpiryController::new(
        app,
        "certificate-controller",
        ("certificates.k8s.io", "v1", "certificatesigningrequests"),
        csr_expiry,
        "Background",
    )
}

/// Deletes a PodCertificateRequest in any state once it is old. The kubelet then has the certificate, or asks again.
/// Returns `None` if no version of the resource is served.
pub fn pod_certificate_requests(app: Arc<App>) -> Result<Option<ExpiryController>, ApiError> {
    let (group, plural) = ("certificates.k8s.io", "podcertificaterequests");
    let is_served = |version: &&str| app.kinds.load().registry.resource(group, version, plural).is_some();
    let Some(version) = ["v1", "v1beta1"].into_iter().find(is_served) else { return Ok(None) };
    let expires_at: ExpiryFn =
        |request| Some(unix_time(object_meta(request).creation_timestamp())? + POD_REQUEST_SECONDS);
    ExpiryController::new(app, "podcertificaterequestcleaner", (group, version, plural), expires_at, "Background")
        .map(Some)
}

/// Deletes a Job `ttlSecondsAfterFinished` after it finishes.
pub fn finished_jobs(app: Arc<App>) -> Result<ExpiryController, ApiError> {
    ExpiryController::new(app, "ttl-after-finished-controller", ("batch", "v1", "jobs"), job_expiry, "Foreground")
}

impl Controller for ExpiryController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl ExpiryController {
    fn new(
        app: Arc<App>,
        service_account: &str,
        (group, version, plural): (&str, &str, &str),
        expires_at: ExpiryFn,
        propagation: &'static str,
    ) -> Result<Self, ApiError> {
        let (kind, objects) = app.resource_named(group, version, plural)?;
        let queue = Arc::new(Queue::new(format!("{plural}_cleaner")));
        queue
            .follow(&objects, |_: Option<&Object>, after: Option<&Object>| after.map(|object| object.key().to_owned()));
        Ok(ExpiryController {
            client: Client::for_controller(app, service_account),
            kind,
            objects,
            expires_at,
            propagation,
            queue,
        })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        self.objects.snapshot().iter().for_each(|object| self.queue.add(object.key()));
        let mut schedule: BTreeSet<(i64, String)> = BTreeSet::new();
        loop {
            let next = schedule.first().map(|(expiry, _)| u64::try_from(expiry - unix_now()).unwrap_or(0));
            let key = tokio::select! {
                key = self.queue.next() => key,
                () = tokio::time::sleep(Duration::from_secs(next.unwrap_or(0))), if next.is_some() => {
                    let Some((_, key)) = schedule.pop_first() else { continue };
                    key
                }
            };
            let Some(object) = self.objects.get_key(&key).filter(|object| !object.deleting()) else { continue };
            let value = object.value();
            match (self.expires_at)(&value) {
                Some(expiry) if expiry > unix_now() => drop(schedule.insert((expiry, key))),
                Some(_) => self.delete(&object).await,
                None => {}
            }
        }
    }

    /// Deletes an object with a resource version precondition, because a newer version may not be expired.
    async fn delete(&self, object: &Object) {
        let path = collection_path(&self.kind, object.namespace());
        let (name, version, policy) = (escape_segment(object.name()), object.revision(), self.propagation);
        let path = format!("{path}/{name}?resourceVersion={version}&propagationPolicy={policy}");
        match self.client.delete(&path).await {
            Ok(_) => tracing::info!(object = object.key(), kind = self.kind.descriptor.kind, "expired object deleted"),
            // The object is gone, or it has changed and is already queued again.
            Err(error) if matches!(error.code, 404 | 409) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to delete expired object; retrying");
                self.queue.add_after(object.key().to_owned(), RETRY_INTERVAL);
            }
        }
    }
}

fn unix_time(timestamp: &str) -> Option<i64> {
    Timestamp::parse(timestamp).ok().map(|time| time.seconds)
}

fn csr_expiry(request: &Value) -> Option<i64> {
    let request = CertificateSigningRequest::of(request);
    let conditions = request.status().conditions();
    if conditions.is_empty() {
        return Some(unix_time(request.metadata().creation_timestamp())? + PENDING_SECONDS);
    }
    let certificate = request.status().certificate();
    let completed = conditions.iter().filter(|condition| match condition.r#type() {
        "Approved" => !certificate.is_empty(),
        kind => matches!(kind, "Denied" | "Failed"),
    });
    let expires_at =
        completed.filter_map(|condition| Some(unix_time(condition.last_update_time())? + COMPLETED_SECONDS));
    expires_at.chain(certificate_not_after(certificate)).min()
}

/// Returns the `notAfter` of the first certificate in a base64-encoded PEM bundle.
fn certificate_not_after(certificate: &str) -> Option<i64> {
    let blocks = pem::blocks(&pem::decoded(certificate));
    Some(summarize(&blocks.first()?.bytes).ok()?.not_after)
}

fn job_expiry(job: &Value) -> Option<i64> {
    let job = Job::of(job);
    let ttl = job.spec().ttl_seconds_after_finished()?;
    let is_finished =
        |condition: &&JobCondition| matches!(condition.r#type(), "Complete" | "Failed") && condition.status() == "True";
    let end = job.status().conditions().iter().find(is_finished)?;
    Some(unix_time(end.last_transition_time())? + ttl)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use kuorum_schema::json;

    use super::*;

    const NOON: &str = "2026-01-01T12:00:00Z";
    const NOON_SECONDS: i64 = 1_767_268_800;

    #[test]
    fn csrs_expire_after_completion() {
        let request = |conditions: Value, certificate: &str| {
            let status = json!({"conditions": conditions, "certificate": certificate});
            csr_expiry(&json!({"metadata": {"creationTimestamp": NOON}, "status": status}))
                .map(|expiry| expiry - NOON_SECONDS)
        };
        let condition = |kind: &str| json!([{"type": kind, "lastUpdateTime": NOON}]);
        assert_eq!(request(json!([]), ""), Some(PENDING_SECONDS));
        assert_eq!(request(condition("Denied"), ""), Some(COMPLETED_SECONDS));
        // Approved but not issued yet.
        assert_eq!(request(condition("Approved"), ""), None);
        assert_eq!(request(condition("Approved"), "PEM"), Some(COMPLETED_SECONDS));
        // A CSR expires with its certificate.
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2025, 1, 1);
        let pem = params.self_signed(&key).unwrap().pem();
        assert!(request(condition("Approved"), &STANDARD.encode(pem)).unwrap() < 0);
    }

    #[test]
    fn jobs_expire_after_their_ttl() {
        let finished = json!([{"type": "Complete", "status": "True", "lastTransitionTime": NOON}]);
        let job = |ttl: Value, conditions: &Value| {
            job_expiry(&json!({"spec": {"ttlSecondsAfterFinished": ttl}, "status": {"conditions": conditions}}))
        };
        assert_eq!(job(json!(5), &finished), Some(NOON_SECONDS + 5));
        assert_eq!(job(Value::Null, &finished), None);
        assert_eq!(job(json!(5), &json!([])), None);
    }
}
