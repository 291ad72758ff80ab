//! Deletes objects when their time is over: CertificateSigningRequests that nobody needs any more, and finished Jobs
//! that say how long they stay.
//!
//! Nothing is looked at in between: each object that changes is put into a timetable, and looked at again when its time
//! has come.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_schema::time::Timestamp;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;

use super::queue::Queue;
use super::{Controller, collection_path};
use crate::app::App;
use crate::clock::unix_now;
use crate::loopback::Client;
use crate::request::query::segment;
use crate::status::ApiError;

/// After a failure, how long until the next try.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long requests stay that were answered, and that nobody has answered, in seconds: as kube-controller-manager's.
const ANSWERED_SECONDS: i64 = 3600;
const PENDING_SECONDS: i64 = 24 * 3600;

/// When an object is to go, in seconds since 1970; `None`: not as it is now.
type Due = fn(&Value) -> Option<i64>;

pub struct Expiry {
    client: Client,
    kind: Arc<Kind>,
    objects: Resource,
    due: Due,
    /// What becomes of the object's dependents.
    propagation: &'static str,
    queue: Arc<Queue>,
}

/// CertificateSigningRequests go an hour after they were answered, or when the certificate has expired; those that
/// nobody answers, after a day.
pub fn signing_requests(app: Arc<App>) -> Result<Expiry, ApiError> {
    Expiry::new(
        app,
        "certificate-controller",
        ("certificates.k8s.io", "certificatesigningrequests"),
        request_due,
        "Background",
    )
}

/// Jobs go `ttlSecondsAfterFinished` after they have finished.
pub fn finished_jobs(app: Arc<App>) -> Result<Expiry, ApiError> {
    Expiry::new(app, "ttl-after-finished-controller", ("batch", "jobs"), job_due, "Foreground")
}

impl Controller for Expiry {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl Expiry {
    fn new(
        app: Arc<App>,
        service_account: &str,
        (group, plural): (&str, &str),
        due: Due,
        propagation: &'static str,
    ) -> Result<Self, ApiError> {
        let (kind, objects) = app.resource_named(group, "v1", plural)?;
        let queue = Arc::new(Queue::default());
        queue
            .follow(&objects, |_: Option<&Object>, after: Option<&Object>| after.map(|object| object.key().to_owned()));
        Ok(Expiry { client: Client::of_controller(app, service_account), kind, objects, due, propagation, queue })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        self.objects.snapshot().iter().for_each(|object| self.queue.add(object.key()));
        let mut timetable: BTreeSet<(i64, String)> = BTreeSet::new();
        loop {
            let next = timetable.first().map(|(at, _)| u64::try_from(at - unix_now()).unwrap_or(0));
            let key = tokio::select! {
                key = self.queue.next() => key,
                () = tokio::time::sleep(Duration::from_secs(next.unwrap_or(0))), if next.is_some() => {
                    let Some((_, key)) = timetable.pop_first() else { continue };
                    key
                }
            };
            let Some(object) = self.objects.get_key(&key).filter(|object| !object.deleting()) else { continue };
            let value = object.value();
            match (self.due)(&value) {
                Some(at) if at > unix_now() => drop(timetable.insert((at, key))),
                Some(_) => self.delete(&object).await,
                None => {}
            }
        }
    }

    /// Deletes this version of an object: another one may stay.
    async fn delete(&self, object: &Object) {
        let path = collection_path(&self.kind, object.namespace());
        let (name, version, policy) = (segment(object.name()), object.revision(), self.propagation);
        let path = format!("{path}/{name}?resourceVersion={version}&propagationPolicy={policy}");
        match self.client.delete(&path).await {
            Ok(_) => tracing::info!(object = object.key(), kind = self.kind.row.kind, "expired object deleted"),
            // Gone, or changed: a change has put it into the queue.
            Err(refused) if matches!(refused.code, 404 | 409) => {}
            Err(error) => {
                tracing::debug!(%error, "an object stays beyond its time");
                self.queue.add_later(object.key().to_owned(), RETRY_INTERVAL);
            }
        }
    }
}

fn seconds(object: &Value, path: &str) -> Option<i64> {
    Timestamp::parse(json::text(object, path)).ok().map(|time| time.seconds)
}

fn request_due(request: &Value) -> Option<i64> {
    let conditions = json::items(request, "status.conditions");
    if conditions.is_empty() {
        return Some(seconds(request, "metadata.creationTimestamp")? + PENDING_SECONDS);
    }
    let certificate = json::text(request, "status.certificate");
    let answered = conditions.iter().filter(|condition| match json::text(condition, "type") {
        "Approved" => !certificate.is_empty(),
        kind => matches!(kind, "Denied" | "Failed"),
    });
    let due = answered.filter_map(|condition| Some(seconds(condition, "lastUpdateTime")? + ANSWERED_SECONDS));
    due.chain(expiry(certificate)).min()
}

/// When the first certificate of a PEM bundle, in base64, is no longer valid.
fn expiry(certificate: &str) -> Option<i64> {
    let pem = STANDARD.decode(certificate).ok()?;
    let certificate = CertificateDer::from_pem_slice(&pem).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

fn job_due(job: &Value) -> Option<i64> {
    let stays = json::int(job, "spec.ttlSecondsAfterFinished")?;
    let is_end = |condition: &&Value| {
        matches!(json::text(condition, "type"), "Complete" | "Failed") && json::text(condition, "status") == "True"
    };
    let end = json::items(job, "status.conditions").iter().find(is_end)?;
    Some(seconds(end, "lastTransitionTime")? + stays)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOON: &str = "2026-01-01T12:00:00Z";
    const NOON_SECONDS: i64 = 1_767_268_800;

    #[test]
    fn requests_go_after_their_answer() {
        let request = |conditions: Value, certificate: &str| {
            let status = json!({"conditions": conditions, "certificate": certificate});
            request_due(&json!({"metadata": {"creationTimestamp": NOON}, "status": status})).map(|at| at - NOON_SECONDS)
        };
        let condition = |kind: &str| json!([{"type": kind, "lastUpdateTime": NOON}]);
        assert_eq!(request(json!([]), ""), Some(PENDING_SECONDS));
        assert_eq!(request(condition("Denied"), ""), Some(ANSWERED_SECONDS));
        // Approved, and no signer has been there yet.
        assert_eq!(request(condition("Approved"), ""), None);
        assert_eq!(request(condition("Approved"), "PEM"), Some(ANSWERED_SECONDS));
        // A short certificate takes its request along.
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2025, 1, 1);
        let pem = params.self_signed(&key).unwrap().pem();
        assert!(request(condition("Approved"), &STANDARD.encode(pem)).unwrap() < 0);
    }

    #[test]
    fn jobs_go_when_they_say_so() {
        let finished = json!([{"type": "Complete", "status": "True", "lastTransitionTime": NOON}]);
        let job = |ttl: Value, conditions: &Value| {
            job_due(&json!({"spec": {"ttlSecondsAfterFinished": ttl}, "status": {"conditions": conditions}}))
        };
        assert_eq!(job(json!(5), &finished), Some(NOON_SECONDS + 5));
        assert_eq!(job(Value::Null, &finished), None);
        assert_eq!(job(json!(5), &json!([])), None);
    }
}
