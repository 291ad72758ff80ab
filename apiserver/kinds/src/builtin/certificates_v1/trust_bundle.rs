//! Validation and table printer for ClusterTrustBundle, a set of CA certificates that may belong to a signer.

use std::collections::HashMap;

use kuorum_certificates::pem::{self, Block};
use kuorum_schema::api::certificates_v1::ClusterTrustBundle;

use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError, name_is_dns_subdomain};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::signers;
use crate::table::{self, NAME, TablePrinter};
use crate::validators::invalid_each;

const BUNDLE_BYTES_MAX: usize = 1024 * 1024;
const BUNDLE: &str = "spec.trustBundle";

pub const HOOKS: Hooks<ClusterTrustBundle> = Hooks {
    // The rule for the name depends on the signer, so `validate_first` applies it.
    validate_name: |_, _| Vec::new(),
    validate_first: Some(validate_name),
    validate_create: Some(|bundle, _| validate_spec(bundle, None)),
    validate_update: Some(|new, old, _| validate_spec(new, Some(old))),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectUpdate, Pass::MetadataUpdate],
    table: Some(TABLE),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "spec.signerName",
    value: |bundle| ClusterTrustBundle::of(bundle).spec().signer_name().to_owned(),
}];

const TABLE: TablePrinter<ClusterTrustBundle> = TablePrinter::new(
    &[NAME, table::field("SignerName", "string", "io.k8s.api.certificates.v1.ClusterTrustBundleSpec", "signerName")],
    |bundle, _| vec![table::name(bundle), table::or_none(bundle.spec().signer_name())],
);

/// Requires the name to start with the signer's, so that nobody who cannot attest for a signer can take its names.
/// Upstream: `ValidateClusterTrustBundleName`.
fn validate_name(bundle: &ClusterTrustBundle, _: Option<&ClusterTrustBundle>, _: &Context) -> Errors {
    let meta = bundle.metadata();
    let signer = bundle.spec().signer_name();
    let prefix = if signer.is_empty() {
        String::new()
    } else {
        signer.replace('/', ":") + ":"
    };

    let mut errors = Errors::new();
    for (field, name, is_prefix) in
        [("metadata.generateName", meta.generate_name(), true), ("metadata.name", meta.name(), false)]
    {
        let messages = match name.strip_prefix(&prefix) {
            _ if name.is_empty() => continue,
            _ if signer.is_empty() && name.contains(':') => {
                vec![r#"ClusterTrustBundle without signer name must not have ":" in its name"#.to_owned()]
            }
            Some(rest) => name_is_dns_subdomain(rest, is_prefix),
            None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
        };
        invalid_each(Path::new(field), name, messages, &mut errors);
    }
    errors
}

/// Upstream: `ValidateClusterTrustBundle`, `ValidateClusterTrustBundleUpdate`.
fn validate_spec(bundle: &ClusterTrustBundle, old: Option<&ClusterTrustBundle>) -> Errors {
    let signer = bundle.spec().signer_name();
    let text = bundle.spec().trust_bundle();
    let mut errors = Errors::new();
    if !signer.is_empty() {
        signers::validate_signer_name(signer, Path::new("spec.signerName"), &mut errors);
    }

    // Stored certificates are not parsed again, because a stricter parser would block every update.
    let is_stored = old.is_some_and(|old| old.spec().trust_bundle() == text);
    if text.len() > BUNDLE_BYTES_MAX && !is_stored {
        errors.push(FieldError::too_long(BUNDLE, BUNDLE_BYTES_MAX));
    } else if !is_stored {
        for detail in anchor_errors(text) {
            errors.push(FieldError::invalid(BUNDLE, &"<value omitted>".into(), &detail));
        }
    }

    if old.is_some_and(|old| old.spec().signer_name() != signer) {
        errors.push(FieldError::invalid("spec.signerName", &signer.into(), "field is immutable"));
    }
    errors
}

/// Requires one or more distinct CA certificates. Upstream: `validateTrustBundle`.
fn anchor_errors(text: &str) -> Vec<String> {
    let blocks = pem::blocks(text);
    if blocks.is_empty() {
        return vec!["at least one trust anchor must be provided".to_owned()];
    }

    let entry_error = |(i, block): (usize, &Block)| Some(format!("entry {i} {}", anchor_error(block)?));
    let errors: Vec<String> = blocks.iter().enumerate().filter_map(entry_error).collect();
    if !errors.is_empty() {
        return errors;
    }

    let mut positions: HashMap<&[u8], Vec<String>> = HashMap::new();
    for (i, block) in blocks.iter().enumerate() {
        positions.entry(&block.bytes).or_default().push(i.to_string());
    }

    let in_order = blocks.iter().filter_map(|block| positions.remove(block.bytes.as_slice()));
    in_order
        .filter(|all| all.len() > 1)
        .map(|all| format!("duplicate trust anchor (indices [{}])", all.join(" ")))
        .collect()
}

fn anchor_error(block: &Block) -> Option<String> {
    if block.label != "CERTIFICATE" {
        return Some(format!("has bad block type: {}", block.label));
    }

    let error = match kuorum_certificates::summarize(&block.bytes) {
        _ if block.headers => "has PEM block headers",
        Err(_) => "does not parse as X.509",
        Ok(certificate) if !certificate.is_ca => "does not have the CA bit set",
        Ok(_) => return None,
    };
    Some(error.to_owned())
}
