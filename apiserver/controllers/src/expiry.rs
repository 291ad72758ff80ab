//! The controllers that delete old CertificateSigningRequests, old PodCertificateRequests and finished Jobs.
//!
//! They do not poll: each changed object is scheduled for its expiry time and checked again then.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Resource;
use kuorum_certificates::{pem, summarize};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{Job, JobCondition};
use kuorum_schema::api::certificates_v1::CertificateSigningRequest;
use kuorum_schema::api::meta_v1::DeleteOptions;
use kuorum_schema::time::Timestamp;

use crate::context::{Built, Context};
use crate::requests;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

/// The longest timer. Expiry follows the wall clock, which may be corrected meanwhile.
const TIMER_MAX: Duration = Duration::from_secs(3600);
/// How long completed and pending CSRs are kept, in seconds, as in kube-controller-manager.
const COMPLETED_SECONDS: i64 = 3600;
const PENDING_SECONDS: i64 = 24 * 3600;
/// How long a PodCertificateRequest is kept, in seconds.
const POD_REQUEST_SECONDS: i64 = 15 * 60;

/// Returns an object's expiry as a Unix time, or `None` if it does not expire in its current state.
type ExpiryFn = fn(&Value) -> Option<i64>;

/// What one of the controllers deletes, and when.
struct Expiry {
    service_account: &'static str,
    group: &'static str,
    plural: &'static str,
    expires_at: ExpiryFn,
    propagation_policy: &'static str,
}

/// Deletes a CSR an hour after it was issued, denied or failed, when its certificate expires, or after a day if it is
/// still pending. Kubernetes 1.36 also deletes one that has not been issued a day after its approval.
pub fn signing_requests(context: &Context) -> Built {
    let with_unissued: ExpiryFn = |request| csr_expiry(request).into_iter().chain(unissued_expiry(request)).min();
    let expiry = Expiry {
        service_account: "certificate-controller",
        group: "certificates.k8s.io",
        plural: "certificatesigningrequests",
        expires_at: if context.app.features().release().minor() >= 36 {
            with_unissued
        } else {
            csr_expiry
        },
        propagation_policy: "Background",
    };
    build(context, expiry)
}

/// Deletes a PodCertificateRequest in any state once it is old. The kubelet then has the certificate, or asks again.
pub fn pod_certificate_requests(context: &Context) -> Built {
    let expiry = Expiry {
        service_account: "podcertificaterequestcleaner",
        group: "certificates.k8s.io",
        plural: "podcertificaterequests",
        expires_at: |request| Some(unix_time(object_meta(request).creation_timestamp())? + POD_REQUEST_SECONDS),
        propagation_policy: "Background",
    };
    build(context, expiry)
}

/// Deletes a Job `ttlSecondsAfterFinished` after it finishes.
pub fn finished_jobs(context: &Context) -> Built {
    let expiry = Expiry {
        service_account: "ttl-after-finished-controller",
        group: "batch",
        plural: "jobs",
        expires_at: job_expiry,
        propagation_policy: "Foreground",
    };
    build(context, expiry)
}

fn build(context: &Context, expiry: Expiry) -> Built {
    let Some(kind) = context.app.served_kind(expiry.group, expiry.plural) else {
        return Ok(Vec::new());
    };
    let objects = context.app.resource(&kind)?;
    let client = context.client(expiry.service_account);

    let queue = Queue::new(&format!("{}_cleaner", expiry.plural));
    queue.watch(&objects, |change| change.key());

    Ok(vec![Runner::new(queue, ExpiryController { client, kind, objects, expiry })])
}

struct ExpiryController {
    client: Client,
    kind: Arc<Kind>,
    objects: Resource,
    expiry: Expiry,
}

impl Controller for ExpiryController {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some(object) = self.objects.view()?.get_key(key).filter(|object| !object.deleting()) else {
            return Ok(Action::Done);
        };
        let value = object.value();
        let Some(expires_at) = (self.expiry.expires_at)(&value) else {
            return Ok(Action::Done);
        };

        if let Ok(seconds_left @ 1..) = u64::try_from(expires_at - unix_now()) {
            return Ok(Action::RecheckAfter(Duration::from_secs(seconds_left).min(TIMER_MAX)));
        }

        let mut options = requests::delete_options(&value);
        DeleteOptions::of_mut(&mut options)
            .propagation_policy_mut()
            .set(self.expiry.propagation_policy);
        requests::delete_with(&self.client, &requests::object_path(&self.kind, &object), &options).await?;

        tracing::info!(object = key, kind = self.kind.descriptor.kind, "expired object deleted");
        Ok(Action::Done)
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
    let is_approved = conditions.iter().any(|condition| condition.r#type() == "Approved");
    let not_after = if is_approved { certificate_not_after(certificate) } else { None };
    expires_at.chain(not_after).min()
}

/// Upstream: `isApprovedUnissuedPastDeadline`.
fn unissued_expiry(request: &Value) -> Option<i64> {
    let status = CertificateSigningRequest::of(request).status();
    let approval = status.conditions().iter().find(|condition| condition.r#type() == "Approved")?;
    let expires_at = unix_time(approval.last_update_time())? + PENDING_SECONDS;
    status.certificate().is_empty().then_some(expires_at)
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
        assert!(request(condition("Approved"), &STANDARD.encode(&pem)).unwrap() < 0);
        assert_eq!(request(condition("Other"), &STANDARD.encode(&pem)), None);

        let unissued = json!({"status": {"conditions": condition("Approved")}});
        assert_eq!(unissued_expiry(&unissued), Some(NOON_SECONDS + PENDING_SECONDS));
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
