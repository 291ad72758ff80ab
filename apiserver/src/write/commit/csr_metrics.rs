//! Counts whether signers honor the `expirationSeconds` of certificate signing requests. Upstream:
//! `countCSRDurationMetric`.

use std::collections::BTreeSet;

use kuorum_certificates::pem;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::CertificateSigningRequest;
use parking_lot::Mutex;

pub const RESOURCE: (&str, &str) = ("certificates.k8s.io", "certificatesigningrequests");

/// Signers date a certificate back by up to five minutes, to allow for clock skew.
const BACKDATING_SECONDS: i64 = 300;
/// Kubernetes has four signers, but a request may name any below `kubernetes.io/`. Further ones count as `other`.
const LABELED_SIGNERS_MAX: usize = 32;

static LABELED_SIGNERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Counts a committed update if it issues the certificate of a request that names a duration.
pub fn record(old: &Value, new: &Value) {
    let old = CertificateSigningRequest::of(old);
    let issued = CertificateSigningRequest::of(new).status().certificate();
    let is_issued = old.status().certificate().is_empty() && !issued.is_empty();
    if !is_issued {
        return;
    }
    let Some(requested) = old.spec().expiration_seconds() else {
        return;
    };

    let signer = signer_label(old.spec().signer_name(), &mut LABELED_SIGNERS.lock());
    let labels = [("signerName", signer.to_owned())];
    metrics::counter!("apiserver_certificates_registry_csr_requested_duration_total", &labels).increment(1);
    if lifetime_seconds(issued).is_some_and(|actual| is_honored(requested, actual)) {
        metrics::counter!("apiserver_certificates_registry_csr_honored_duration_total", &labels).increment(1);
    }
}

fn signer_label<'a>(signer: &'a str, labeled: &mut BTreeSet<String>) -> &'a str {
    if signer.starts_with("kubernetes.io/") && labeled.len() < LABELED_SIGNERS_MAX {
        labeled.insert(signer.to_owned());
    }
    if labeled.contains(signer) { signer } else { "other" }
}

/// Returns the lifetime of the first certificate in base64-encoded PEM.
fn lifetime_seconds(encoded: &str) -> Option<i64> {
    let block = pem::blocks(&pem::decoded(encoded)).into_iter().next()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&block.bytes).ok()?;
    let validity = certificate.validity();
    Some(validity.not_after.timestamp() - validity.not_before.timestamp())
}

/// Whether the lifetime is as requested, apart from backdating and 5%.
fn is_honored(requested: i64, actual: i64) -> bool {
    (requested - actual).abs() < BACKDATING_SECONDS + requested / 20
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn only_the_first_signers_get_series_of_their_own() {
        let mut labeled = BTreeSet::new();
        for number in 0..LABELED_SIGNERS_MAX {
            signer_label(&format!("kubernetes.io/{number}"), &mut labeled);
        }
        assert_eq!(signer_label("kubernetes.io/0", &mut labeled), "kubernetes.io/0");
        assert_eq!(signer_label("kubernetes.io/late", &mut labeled), "other");
    }

    #[test]
    fn only_the_update_that_issues_a_certificate_is_counted() {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_after = parameters.not_before + time::Duration::hours(1);
        let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let issued = json!({"status": {"certificate": BASE64_STANDARD.encode(certificate.pem())}});
        let request =
            |signer: &str, seconds: i64| json!({"spec": {"signerName": signer, "expirationSeconds": seconds}});
        let text = kuorum_apiserver_telemetry::monitoring::sample(|| {
            record(&request("kubernetes.io/kubelet-serving", 3300), &issued);
            record(&request("example.com/signer", 7200), &issued);
            record(&request("example.com/signer", 3600), &json!({}));
            record(&json!({"spec": {"signerName": "example.com/signer"}}), &issued);
        });

        let mut series: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("apiserver_certificates_registry_csr_"))
            .collect();
        series.sort_unstable();

        let expected = [
            r#"honored_duration_total{signerName="kubernetes.io/kubelet-serving"} 1"#,
            r#"requested_duration_total{signerName="kubernetes.io/kubelet-serving"} 1"#,
            r#"requested_duration_total{signerName="other"} 1"#,
        ];
        assert_eq!(series, expected);
    }
}
