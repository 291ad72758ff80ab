//! Authentication and authorization metrics, under kube-apiserver's names.

use std::sync::OnceLock;
use std::time::Duration;

use kuorum_apiserver_telemetry::monitoring::result_metrics::ResultMetrics;
use kuorum_platform::clock::unix_now;
use metrics::{Counter, Histogram};

use super::User;
use super::authorizer::{Decision, Denial};

/// The result of an authentication attempt.
#[derive(Clone, Copy)]
pub enum Attempt {
    Success,
    /// The request had no credentials and anonymous access is not allowed.
    Failure,
    /// The credentials are invalid or could not be checked.
    Error,
}

/// The user names that get their own label value. All others are grouped, to bound the cardinality.
const KNOWN_USERS: [&str; 5] =
    ["admin", "client", "kube_proxy", "kubelet", "system:serviceaccount:kube-system:default"];
const USERS: usize = KNOWN_USERS.len() + 2;

/// The authentication metrics.
pub struct AuthenticationMetrics {
    attempts: ResultMetrics<3>,
    users: [OnceLock<Counter>; USERS],
    /// The remaining lifetime of client certificates, in seconds.
    certificates: OnceLock<Histogram>,
}

impl Default for AuthenticationMetrics {
    fn default() -> Self {
        AuthenticationMetrics {
            attempts: ResultMetrics::new(
                "authentication_attempts",
                "authentication_duration_seconds",
                ["success", "failure", "error"],
            ),
            users: Default::default(),
            certificates: OnceLock::new(),
        }
    }
}

fn user_label_index(name: &str) -> usize {
    match KNOWN_USERS.iter().position(|known| *known == name) {
        Some(known) => known,
        None if name.contains('@') => KNOWN_USERS.len(),
        None => KNOWN_USERS.len() + 1,
    }
}

impl AuthenticationMetrics {
    pub fn record_attempt(&self, attempt: Attempt, elapsed: Duration) {
        self.attempts.observe(attempt as usize, elapsed);
    }

    pub fn record_user(&self, user: &User) {
        let index = user_label_index(&user.name);
        let register = || {
            let username = KNOWN_USERS.into_iter().chain(["email_id"]).nth(index).unwrap_or("other");
            metrics::counter!("authenticated_user_requests", "username" => username)
        };
        self.users[index].get_or_init(register).increment(1);
    }

    /// Records the use of a client certificate that is valid for `seconds_left` more seconds.
    pub fn record_certificate(&self, seconds_left: i64) {
        self.certificates
            .get_or_init(certificate_lifetimes)
            .record(seconds_left.max(0) as f64);
    }
}

/// Returns the histogram of the seconds that client certificates have left, which is 0 for an expired one.
pub(super) fn certificate_lifetimes() -> Histogram {
    metrics::histogram!("apiserver_client_certificate_expiration_seconds")
}

/// The authorization metrics.
pub struct AuthorizationMetrics(ResultMetrics<4>);

impl Default for AuthorizationMetrics {
    fn default() -> Self {
        let results = ["allowed", "denied", "no-opinion", "error"];
        AuthorizationMetrics(ResultMetrics::new(
            "authorization_attempts_total",
            "authorization_duration_seconds",
            results,
        ))
    }
}

impl AuthorizationMetrics {
    pub fn record_decision(&self, decision: &Decision, elapsed: Duration) {
        let result = match decision {
            Decision::Allow(_) => 0,
            Decision::Deny(Denial { error: None, .. }) => 1,
            Decision::NoOpinion(Denial { error: None, .. }) => 2,
            Decision::Deny(_) | Decision::NoOpinion(_) => 3,
        };
        self.0.observe(result, elapsed);
    }
}

/// Records the result and time of a reload of the `authentication`, `authorization` or `revocation` configuration.
pub fn record_reload<E>(subject: &str, result: Result<(), E>) -> Result<(), E> {
    let prefix = format!("apiserver_{subject}_config_controller_automatic");
    let labels = [("status", if result.is_ok() { "success" } else { "failure" })];
    metrics::counter!(format!("{prefix}_reloads_total"), &labels).increment(1);
    metrics::gauge!(format!("{prefix}_reload_last_timestamp_seconds"), &labels).set(unix_now() as f64);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_reload_is_counted_and_dated() {
        let before = unix_now() as f64;
        let text =
            kuorum_apiserver_telemetry::monitoring::sample(|| record_reload("authorization", Err(())).unwrap_err());
        let value = |name: &str| {
            let series = format!("apiserver_authorization_config_controller_automatic_{name}{{status=\"failure\"}} ");
            text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
        };
        assert_eq!(value("reloads_total"), Some(1.0), "{text}");
        assert!(value("reload_last_timestamp_seconds") >= Some(before), "{text}");
    }

    #[test]
    fn user_labels_have_bounded_cardinality() {
        let metrics = AuthenticationMetrics::default();
        let out = kuorum_apiserver_telemetry::monitoring::sample(|| {
            for name in ["admin", "a@example.com", "eve", "system:anonymous"] {
                metrics.record_user(&User { name: name.to_owned(), ..User::default() });
            }
            metrics.record_attempt(Attempt::Error, Duration::ZERO);
            metrics.record_certificate(4000);
        });

        for line in [
            "authenticated_user_requests{username=\"admin\"} 1\n",
            "authenticated_user_requests{username=\"email_id\"} 1\n",
            "authenticated_user_requests{username=\"other\"} 2\n",
            "authentication_attempts{result=\"error\"} 1\n",
            "apiserver_client_certificate_expiration_seconds_bucket{le=\"7200\"} 1\n",
            "apiserver_client_certificate_expiration_seconds_count 1\n",
        ] {
            assert!(out.contains(line), "{line}{out}");
        }
    }
}
