//! CertificateSigningRequest in v1beta1, which may lack a signer.

use std::collections::BTreeSet;

use crate::untyped::{child, existing, get, items, items_mut, set, set_default, set_default_text, text};
use kuorum_certificates::pem;
use kuorum_schema::{Value, json};
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509CertificationRequest};

pub fn signing_request(csr: &mut Value) {
    if let Some(status) = existing(csr, "status") {
        items_mut(status, "conditions")
            .iter_mut()
            .for_each(|condition| set_default_text(condition, "status", "True"));
    }

    let Some(spec) = child(csr, "spec") else { return };
    set_default(spec, "usages", json!(["digital signature", "key encipherment"]));
    if get(spec, "signerName").is_null() {
        let signer = kubelet_signer(spec).unwrap_or("kubernetes.io/legacy-unknown");
        set(spec, "signerName", signer);
    }
}

/// Returns the signer of a request that looks like a kubelet's. Upstream: `DefaultSignerNameFromSpec`.
fn kubelet_signer(spec: &Value) -> Option<&'static str> {
    let blocks = pem::blocks(&pem::decoded(text(spec, "request")));
    let block = blocks.first().filter(|block| block.label == "CERTIFICATE REQUEST")?;
    let (_, request) = X509CertificationRequest::from_der(&block.bytes).ok()?;
    let subject = &request.certification_request_info.subject;
    let organizations = subject.iter_organization().map(|organization| organization.as_str().ok());
    let name = subject.iter_common_name().last()?.as_str().ok()?;
    if !organizations.eq([Some("system:nodes")]) || !name.starts_with("system:node:") {
        return None;
    }

    let mut has_host = false;
    for extension in request.requested_extensions().into_iter().flatten() {
        let ParsedExtension::SubjectAlternativeName(names) = extension else {
            continue;
        };

        for name in &names.general_names {
            match name {
                GeneralName::DNSName(_) | GeneralName::IPAddress(_) => has_host = true,
                GeneralName::RFC822Name(_) | GeneralName::URI(_) => return None,
                _ => {}
            }
        }
    }

    let (usage, signer) = match has_host {
        true => ("server auth", "kubernetes.io/kubelet-serving"),
        false => ("client auth", "kubernetes.io/kube-apiserver-client-kubelet"),
    };
    let mut usages: BTreeSet<&str> = items(spec, "usages").iter().filter_map(Value::as_str).collect();
    usages.remove("key encipherment");
    (usages == BTreeSet::from(["digital signature", usage])).then_some(signer)
}
