//! The CertificateSubjectRestriction plugin rejects requests to the `kube-apiserver-client` signer for a certificate in
//! the group `system:masters`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_access::auth::MASTERS;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::CertificateSigningRequest;
use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::{AdmissionFuture, Plugin, Review, reject};

pub struct CertificateSubjectRestriction;

const SIGNER: &str = "kubernetes.io/kube-apiserver-client";

impl Plugin for CertificateSubjectRestriction {
    fn name(&self) -> &'static str {
        "CertificateSubjectRestriction"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates("certificates.k8s.io", "CertificateSigningRequest") {
            return None;
        }

        let csr = object
            .map(CertificateSigningRequest::of)
            .filter(|csr| csr.spec().signer_name() == SIGNER)?;
        validate_subject(csr.spec().request())
            .err()
            .map(|reason| reject(review.forbidden_for(csr, reason)))
    }
}

/// Validates the subject organizations of a base64-encoded PEM certificate request.
fn validate_subject(request: &str) -> Result<(), String> {
    let organizations = organizations(request).map_err(|reason| format!("failed to parse CSR: {reason}"))?;
    match organizations.iter().any(|o| o == MASTERS) {
        true => Err(format!("use of {SIGNER} signer with {MASTERS} group is not allowed")),
        false => Ok(()),
    }
}

fn organizations(request: &str) -> Result<Vec<String>, String> {
    let pem = STANDARD.decode(request).map_err(|e| e.to_string())?;
    let der = CertificateSigningRequestDer::from_pem_slice(&pem)
        .map_err(|_| "PEM block type must be CERTIFICATE REQUEST".to_owned())?;
    let (_, parsed) = X509CertificationRequest::from_der(&der).map_err(|e| e.to_string())?;
    let subject = &parsed.certification_request_info.subject;
    // Reject values that cannot be decoded, because the signer might be able to decode them.
    subject
        .iter_organization()
        .map(|o| o.as_str().map(str::to_owned).map_err(|e| e.to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    fn request(organizations: &[&str]) -> String {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        for organization in organizations {
            params.distinguished_name.push(DnType::OrganizationName, *organization);
        }

        params.distinguished_name.push(DnType::CommonName, "alice");
        STANDARD.encode(params.serialize_request(&key).unwrap().pem().unwrap())
    }

    #[test]
    fn system_masters_is_rejected() {
        assert_eq!(validate_subject(&request(&[])), Ok(()));
        assert_eq!(validate_subject(&request(&["dev"])), Ok(()));
        let reason = "use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed";
        assert_eq!(validate_subject(&request(&["system:masters"])), Err(reason.to_owned()));
    }

    #[test]
    fn malformed_requests_are_rejected() {
        let other = STANDARD.encode("-----BEGIN X-----\neA==\n-----END X-----\n");
        let broken = STANDARD.encode("-----BEGIN CERTIFICATE REQUEST-----\neA==\n-----END CERTIFICATE REQUEST-----\n");
        for text in ["%", "", &other, &broken] {
            assert!(validate_subject(text).unwrap_err().starts_with("failed to parse CSR: "), "{text}");
        }
    }
}
