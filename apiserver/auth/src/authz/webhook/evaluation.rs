//! The metrics of an authorization webhook and of its match conditions.

use std::time::{Duration, Instant};

use http::StatusCode;
use kuorum_outbound::CallError;
use metrics::{counter, histogram};

/// A call to the webhook, with its retries. It is recorded when it is dropped, so a canceled request counts too.
pub struct Evaluation<'a> {
    name: &'a str,
    started: Instant,
    result: &'static str,
}

impl<'a> Evaluation<'a> {
    pub fn start(name: &'a str) -> Self {
        Evaluation { name, started: Instant::now(), result: "canceled" }
    }

    pub fn succeed(mut self) {
        self.result = "success";
        drop(self);
    }

    /// `fails_open` is set if the error leaves the decision to the next authorizer.
    pub fn fail(mut self, error: &CallError, fails_open: bool) {
        self.result = match error {
            CallError::Timeout(_) | CallError::Status { code: StatusCode::GATEWAY_TIMEOUT, .. } => "timeout",
            _ => "error",
        };
        if fails_open {
            counter!("apiserver_authorization_webhook_evaluations_fail_open_total", &self.labels()).increment(1);
        }
    }

    fn labels(&self) -> [(&'static str, String); 2] {
        [("name", self.name.to_owned()), ("result", self.result.to_owned())]
    }
}

impl Drop for Evaluation<'_> {
    fn drop(&mut self) {
        let labels = self.labels();
        counter!("apiserver_authorization_webhook_evaluations_total", &labels).increment(1);
        histogram!("apiserver_authorization_webhook_duration_seconds", &labels).record(self.started.elapsed());
    }
}

/// Records one evaluation of a webhook's match conditions.
pub fn record_match(name: &str, elapsed: Duration, is_excluded: bool, has_failed: bool) {
    let labels = [("type", "Webhook".to_owned()), ("name", name.to_owned())];
    histogram!("apiserver_authorization_match_condition_evaluation_seconds", &labels).record(elapsed);
    if is_excluded {
        counter!("apiserver_authorization_match_condition_exclusions_total", &labels).increment(1);
    }
    if has_failed {
        counter!("apiserver_authorization_match_condition_evaluation_errors_total", &labels).increment(1);
    }
}
