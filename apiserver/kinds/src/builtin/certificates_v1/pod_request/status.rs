//! Validation of a PodCertificateRequest's status, which is written once: with a certificate for the requested key, or
//! with a refusal. Upstream: `ValidatePodCertificateRequestStatusUpdate`.

use kuorum_certificates::{Summary, pem, summarize};
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::{PodCertificateRequest as Request, PodCertificateRequestStatus as Status};
use kuorum_schema::changes::Change;

use super::spec::{LIFETIME_MIN, requested_key};
use super::{OUTCOMES, outcome};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::table::unix_seconds;
use crate::{conditions, equality};

const CHAIN: &str = "status.certificateChain";
const NOT_BEFORE: &str = "status.notBefore";
const NOT_AFTER: &str = "status.notAfter";
const REFRESH: &str = "status.beginRefreshAt";

const CHAIN_BYTES_MAX: usize = 100 * 1024;
/// How far, in seconds, a certificate's start may be from the time at which it is stored.
const CLOCK_SKEW_MAX: i64 = 5 * 60;
/// The minimum number of seconds between `beginRefreshAt` and either end of the validity period.
const REFRESH_MARGIN: i64 = 10 * 60;

pub fn validate(new: &Request, old: &Request, context: &Context, errors: &mut Errors) {
    let status = new.status();
    validate_conditions(status, context, errors);
    if !errors.is_empty() {
        return;
    }

    let is_unchanged = || equality::equal(status, old.status());
    let (is_valid, detail) = match (outcome(old), outcome(new)) {
        (Some(_), _) => (is_unchanged(), "immutable after PodCertificateRequest is issued, denied, or failed"),
        (None, None) => {
            (is_unchanged(), r#"status is immutable unless transitioning to "Issued", "Denied", or "Failed""#)
        }
        (None, Some("Issued")) => {
            let last = validate_issued(new, context.now, errors).err();
            return errors.extend(last);
        }
        (None, Some(_)) => (
            status.certificate_chain().is_empty() && times(status).iter().all(Option::is_none),
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest",
        ),
    };

    if !is_valid {
        errors.push(FieldError::invalid_without_value(Path::root(Request::STATUS), detail));
    }
}

fn validate_conditions(status: &Status, context: &Context, errors: &mut Errors) {
    let mut has_outcome = false;
    for (i, condition) in status.conditions().iter().enumerate() {
        let dot = if context.features.has(Change::POD_CERTIFICATE_CONDITION_PATHS) {
            ""
        } else {
            "."
        };
        let path = |field: &str| format!("status.conditions{dot}[{i}].{field}");
        let kind = condition.r#type();
        if !OUTCOMES.contains(&kind) {
            errors.push(FieldError::not_supported(path("type"), &kind.into(), &OUTCOMES));
            continue;
        }

        if has_outcome {
            let detail = r#"There may be at most one condition with type "Issued", "Denied", or "Failed""#;
            errors.push(FieldError::invalid(path("type"), &kind.into(), detail));
        }

        has_outcome = true;
        if condition.status() != "True" {
            errors.push(FieldError::not_supported(path("status"), &condition.status().into(), &["True"]));
        }
    }
    conditions::validate(status.conditions(), &Path::new("status.conditions"), context.features, errors);
}

/// Returns `notBefore`, `notAfter` and `beginRefreshAt`, in seconds since 1970.
fn times(status: &Status) -> [Option<i64>; 3] {
    [status.not_before(), status.not_after(), status.begin_refresh_at()].map(|time| time.and_then(unix_seconds))
}

/// Adds to `errors` those after which validation continues, and returns the one that ends it.
fn validate_issued(request: &Request, now: &str, errors: &mut Errors) -> Result<(), FieldError> {
    let chain = request.status().certificate_chain();
    if chain.len() > CHAIN_BYTES_MAX {
        return Err(FieldError::too_long(CHAIN, CHAIN_BYTES_MAX));
    }

    let invalid = |detail: &str| FieldError::invalid(CHAIN, &chain.into(), detail);
    let blocks = pem::blocks(chain);
    let Some((leaf, intermediates)) = blocks.split_first() else {
        return Err(invalid("issued certificate chain must contain at least one certificate"));
    };
    if leaf.label != "CERTIFICATE" {
        return Err(invalid("issued certificate chain must consist entirely of CERTIFICATE PEM blocks"));
    }

    let leaf = summarize(&leaf.bytes).map_err(|_| invalid("leaf certificate does not parse as valid X.509"))?;
    validate_names(&leaf, errors);
    if leaf.key != Some(requested_key(request.spec())?) {
        return Err(invalid("leaf certificate was not issued to the requested public key"));
    }

    require_times(request.status(), errors);
    if !errors.is_empty() {
        return Ok(());
    }

    validate_times(request, &leaf, now)?;
    for block in intermediates {
        if block.label != "CERTIFICATE" {
            // The misspelling is upstream's.
            return Err(invalid("issued certificate chain must consist entirely of CERTFICATE PEM blocks"));
        }
        summarize(&block.bytes).map_err(|_| invalid("intermediate certificate does not parse as valid X.509"))?;
    }
    Ok(())
}

fn validate_names(leaf: &Summary, errors: &mut Errors) {
    for name in &leaf.dns_names {
        let rules = [
            (name.is_empty(), "leaf certificate should not contain empty DNSName"),
            (name.contains(".."), "leaf certificate's DNSName should not contain '..'"),
            (
                name.starts_with('.') || name.ends_with('.'),
                "leaf certificate's DNSName should not start or end with '.'",
            ),
        ];
        for (_, detail) in rules.into_iter().filter(|(is_broken, _)| *is_broken) {
            errors.push(FieldError::invalid(CHAIN, &name.as_str().into(), detail));
        }
    }

    for address in leaf.email_addresses.iter().filter(|address| !is_mailbox(address)) {
        let detail = "leaf certificate should not contain invalid EmailAddress";
        errors.push(FieldError::invalid(CHAIN, &address.as_str().into(), detail));
    }
}

/// Whether `address` is `local@domain` of RFC 5322, without comments, escapes or a domain literal.
fn is_mailbox(address: &str) -> bool {
    let is_atom =
        |atom: &str| !atom.is_empty() && atom.chars().all(|c| c.is_ascii_graphic() && !r#"()<>[]:;@\,""#.contains(c));
    let is_quoted = |text: &str| {
        let inner = text
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'))
            .unwrap_or_default();
        !inner.is_empty() && inner.chars().all(|c| !c.is_ascii_control() && c != '"' && c != '\\')
    };
    address.rsplit_once('@').is_some_and(|(local, domain)| {
        (local.split('.').all(is_atom) || is_quoted(local)) && domain.split('.').all(is_atom)
    })
}

fn require_times(status: &Status, errors: &mut Errors) {
    let rules = [
        (NOT_BEFORE, "must be present and consistent with the issued certificate"),
        (NOT_AFTER, "must be present and consistent with the issued certificate"),
        (REFRESH, "must be present and in the range [notbefore+10min, notafter-10min]"),
    ];
    for ((path, detail), _) in rules.into_iter().zip(times(status)).filter(|(_, time)| time.is_none()) {
        errors.push(FieldError::required(path, detail));
    }
}

/// Returns the first rule that the validity period or the refresh time breaks.
fn validate_times(request: &Request, leaf: &Summary, now: &str) -> Result<(), FieldError> {
    let status = request.status();
    let [start, end, refresh] = times(status).map(Option::unwrap_or_default);
    let check = |holds: bool, path: &str, value: &Value, detail: &str| {
        if holds {
            Ok(())
        } else {
            Err(FieldError::invalid(path, value, detail))
        }
    };

    let value = &status[Status::NOT_BEFORE];
    let detail = "must be set to the NotBefore time encoded in the leaf certificate";
    check(start == leaf.not_before, NOT_BEFORE, value, detail)?;
    let is_current = unix_seconds(now).is_some_and(|now| (start - now).abs() < CLOCK_SKEW_MAX);
    check(is_current, NOT_BEFORE, value, "must be set to within 5 minutes of kube-apiserver's current time")?;
    let detail = "must be set to the NotAfter time encoded in the leaf certificate";
    check(end == leaf.not_after, NOT_AFTER, &status[Status::NOT_AFTER], detail)?;

    let lifetime = end - start;
    let max = request.spec().max_expiration_seconds().unwrap_or_default();
    let nanoseconds = &Value::from(lifetime.saturating_mul(1_000_000_000));
    check(lifetime >= LIFETIME_MIN, CHAIN, nanoseconds, "leaf certificate lifetime must be >= 1 hour")?;
    let detail = format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max})");
    check(lifetime <= max, CHAIN, nanoseconds, &detail)?;

    let value = &status[Status::BEGIN_REFRESH_AT];
    check(refresh >= start + REFRESH_MARGIN, REFRESH, value, "must be at least 10 minutes after status.notBefore")?;
    check(refresh <= end - REFRESH_MARGIN, REFRESH, value, "must be at least 10 minutes before status.notAfter")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn email_addresses_are_plain_mailboxes() {
        for address in ["a@b", "a.b+c@d.example", r#""a @b"@c"#] {
            assert!(is_mailbox(address), "{address}");
        }
        for address in ["", "a", "@b", "a@", "a@@b", "a..b@c", "a b@c", "a@b.", r#"""@b"#, "a@b,c@d", "a\n@b"] {
            assert!(!is_mailbox(address), "{address}");
        }
    }
}
