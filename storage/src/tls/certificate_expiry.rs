//! Reports when a member's own certificates and CAs expire: in its metrics, log, status and `/health`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kuorum_certificates::expiry::Expiry;
use kuorum_platform::clock::unix_now;
use kuorum_proto::v1;

use super::Tls;
use crate::timing::ticks;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS configurations of a member. Cheap to clone.
#[derive(Clone, Default)]
pub struct Certificates {
    pub client: Option<Arc<Tls>>,
    pub peer: Option<Arc<Tls>>,
}

impl Certificates {
    /// Returns the expiry of each certificate and CA bundle in use, with its label.
    fn expiries(&self) -> Vec<(&'static str, Expiry)> {
        let expiries = [
            ("client", self.client.as_deref().and_then(Tls::own_expiry)),
            ("client-ca", self.client.as_deref().and_then(Tls::ca_expiry)),
            ("peer", self.peer.as_deref().and_then(Tls::own_expiry)),
            ("peer-ca", self.peer.as_deref().and_then(Tls::ca_expiry)),
        ];
        expiries
            .into_iter()
            .filter_map(|(label, expiry)| Some((label, expiry?)))
            .collect()
    }

    /// Returns a line for each expired certificate. A CA does not count, because a bundle may still hold the old CA
    /// after a rotation.
    pub fn problems(&self) -> Vec<String> {
        let now = unix_now();
        let own = [&self.client, &self.peer]
            .into_iter()
            .flatten()
            .filter_map(|tls| tls.own_expiry());
        let mut problems: Vec<_> = own.filter(|own| own.has_passed(now)).map(|own| own.describe(now)).collect();
        problems.dedup();
        problems
    }

    /// Returns the expiries for the member's status.
    pub fn to_wire(&self) -> Vec<v1::CertificateExpiry> {
        let wire = |(name, expiry): (&str, Expiry)| v1::CertificateExpiry {
            name: name.to_owned(),
            not_after: expiry.not_after(),
            lifetime_seconds: expiry.lifetime_seconds(),
        };
        self.expiries().into_iter().map(wire).collect()
    }

    /// Keeps the gauges current, and logs each file that expires soon or has expired once a day. Never returns.
    pub async fn monitor(self) {
        let mut logged = HashSet::new();
        let mut ticks = ticks(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            let logged_before = std::mem::take(&mut logged);
            for (name, expiry) in self.expiries() {
                metrics::gauge!("kuorum_certificate_expiration_timestamp_seconds", "certificate" => name)
                    .set(expiry.not_after() as f64);
                metrics::gauge!("kuorum_certificate_lifetime_seconds", "certificate" => name)
                    .set(expiry.lifetime_seconds() as f64);
                let now = unix_now();
                let Some(days) = expiry.days_left_if_due(now) else { continue };
                // Both sides may use the same file, and reload it at different times.
                let line = (expiry.clone(), days);
                if !logged.insert(line.clone()) || logged_before.contains(&line) {
                    continue;
                }

                match expiry.has_passed(now) {
                    true => tracing::error!("{}; renew it", expiry.describe(now)),
                    false => tracing::warn!("{}; renew it", expiry.describe(now)),
                }
            }
        }
    }
}
