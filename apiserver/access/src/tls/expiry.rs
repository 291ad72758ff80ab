//! Tracks when a front-end's own certificates and CAs expire, for its metrics, its log and the status page.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kuorum_apiserver_options::Config;
use kuorum_certificates::expiry::Expiry;
use kuorum_certificates::pem;
use kuorum_platform::clock::unix_now;
use parking_lot::Mutex;

use super::Certificates;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The expiry of each certificate and CA bundle, by label.
#[derive(Default)]
pub struct Expiries(Mutex<BTreeMap<&'static str, Expiry>>);

impl Expiries {
    pub fn list(&self) -> BTreeMap<&'static str, Expiry> {
        self.0.lock().clone()
    }

    /// Follows the certificates, and logs each one that expires soon or has expired once a day. A file that becomes
    /// invalid keeps its last value, like the certificate that stays in use.
    pub async fn monitor(&self, config: &Config, serving: &Certificates) {
        let mut logged = BTreeMap::new();
        loop {
            let files = files(config).into_iter().map(|(name, path)| (name, read_expiry(name, path)));
            for (name, expiry) in serving.expiries().into_iter().chain(files) {
                let Some(expiry) = expiry else { continue };
                self.0.lock().insert(name, expiry.clone());
                let now = unix_now();
                let day = expiry.days_left_if_due(now).map(|days| (expiry.not_after(), days));
                if day.is_some_and(|day| logged.insert(name, day) != Some(day)) {
                    log(&expiry, now);
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        for (name, expiry) in self.list() {
            metrics::gauge!("kuorum_certificate_expiration_timestamp_seconds", "certificate" => name)
                .set(expiry.not_after() as f64);
            metrics::gauge!("kuorum_certificate_lifetime_seconds", "certificate" => name)
                .set(expiry.lifetime_seconds() as f64);
        }
    }
}

fn read_expiry(name: &str, path: Option<&Path>) -> Option<Expiry> {
    let path = path?;
    let content = std::fs::read(path).ok()?;
    let text = kuorum_tls::pem_text(&content);
    if name.ends_with("-ca") {
        Expiry::of_bundle(path, pem::certificates(&text))
    } else {
        Expiry::of_chain(path, pem::certificates(&text))
    }
}

fn log(expiry: &Expiry, now: i64) {
    match expiry.has_passed(now) {
        true => tracing::error!("{}; renew it", expiry.describe(now)),
        false => tracing::warn!("{}; renew it", expiry.describe(now)),
    }
}

fn files(config: &Config) -> [(&'static str, Option<&Path>); 7] {
    [
        ("client-ca", config.client_ca_file.as_deref()),
        ("store-client", config.storage_certfile.as_deref()),
        ("store-ca", config.storage_cafile.as_deref()),
        ("kubelet-client", config.backends.kubelet_client_certificate.as_deref()),
        ("kubelet-ca", config.backends.kubelet_certificate_authority.as_deref()),
        ("front-proxy-client", config.backends.proxy_client_cert_file.as_deref()),
        ("front-proxy-ca", config.authentication.requestheader_client_ca_file.as_deref()),
    ]
}
