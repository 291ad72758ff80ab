//! Validation of a CRD, except for its versions. Upstream: `apiextensions-apiserver/pkg/apis/apiextensions/validation`.

use std::collections::HashMap;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1;
use kuorum_schema::api::apiextensions_v1::{
    CustomResourceConversion, CustomResourceDefinition as Crd, CustomResourceDefinitionNames as Names,
    CustomResourceDefinitionSpec as CrdSpec, CustomResourceDefinitionStatus,
    CustomResourceDefinitionVersion as Version, WebhookConversion,
};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::approval::{self, Approval};
use super::ca_bundle;
use super::schema_validation::one_of;
use super::version_validation::{Versions, validate_dns_label};
use crate::builtin::admissionregistration_v1::webhook_client;
use crate::crd_schema::structural;
use crate::field::{Errors, FieldError, name_is_dns_subdomain};
use crate::hooks::Context;
use crate::metadata;
use crate::path::Path;
use crate::validators::validate_immutable;

/// The required fields of `spec.names`.
const NAMES: [Name; 4] = [Names::PLURAL, Names::SINGULAR, Names::KIND, Names::LIST_KIND];

/// Upstream: `ValidateCustomResourceDefinition`.
pub fn create(crd: &Crd, context: &Context) -> Errors {
    let mut errors = validate_metadata(crd, context);
    validate_spec(crd, None, context, &mut errors);
    validate_status(crd, &mut errors);
    validate_stored_versions(crd, &mut errors);
    validate_api_approval(crd, None, &mut errors);
    validate_preserve_unknown_fields(crd, None, &mut errors);
    errors
}

/// Upstream makes the required name a part of the name rule, which applies to `generateName` too.
fn validate_metadata(crd: &Crd, context: &Context) -> Errors {
    let meta = crd.metadata();
    let mut errors = Errors::new();
    metadata::validate_at(
        meta,
        &Path::METADATA,
        metadata::Scope::Cluster,
        name_is_dns_subdomain,
        context.features,
        &mut errors,
    );
    let expected = format!("{}.{}", crd.spec().names().plural(), crd.spec().group());
    let names = [("metadata.generateName", meta.generate_name()), ("metadata.name", meta.name())];
    for (field, name) in names.into_iter().filter(|(_, name)| !name.is_empty() && *name != expected) {
        errors.push(FieldError::invalid(field, &name.into(), "must be spec.names.plural+\".\"+spec.group"));
    }

    errors.sort_by_key(|error| names.iter().position(|(field, _)| *field == error.field).unwrap_or(names.len()));
    errors
}

/// Upstream: `ValidateCustomResourceDefinitionUpdate`.
pub fn update(new: &Crd, old: &Crd, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_status(new, &mut errors);
        return errors;
    }

    validate_spec(new, Some(old), context, &mut errors);
    let new_spec = new.spec();
    let old_spec = old.spec();
    let path = Path::SPEC;
    let mut immutable = |field: &str, new: &str, old: &str| {
        validate_immutable(&new.into(), &old.into(), path.child(field), &mut errors)
    };
    if is_established(old) {
        immutable("scope", new_spec.scope(), old_spec.scope());
        immutable("names.kind", new_spec.names().kind(), old_spec.names().kind());
    }

    immutable("group", new_spec.group(), old_spec.group());
    immutable("names.plural", new_spec.names().plural(), old_spec.names().plural());
    validate_status(new, &mut errors);
    validate_stored_versions(new, &mut errors);
    validate_api_approval(new, Some(old), &mut errors);
    validate_preserve_unknown_fields(new, Some(old), &mut errors);
    errors
}

/// Upstream: `validateCustomResourceDefinitionSpec`.
fn validate_spec(crd: &Crd, old: Option<&Crd>, context: &Context, errors: &mut Errors) {
    let spec = crd.spec();
    let path = Path::SPEC;
    validate_group(spec.group(), path.child(CrdSpec::GROUP), errors);
    required_one_of(spec, CrdSpec::SCOPE, &["Cluster", "Namespaced"], &path, errors);

    let versions = Versions::new(spec, old.map(Crd::spec), context.features);
    versions.require_schemas(errors);
    let has_defaults = |version: &Version| {
        structural::contains(version.schema().open_apiv3_schema(), |schema| !schema.default().is_null())
    };
    if spec.preserve_unknown_fields() && spec.versions().iter().any(has_defaults) {
        let detail = "must be false in order to use defaults in the schema";
        errors.push(FieldError::invalid(path.child(CrdSpec::PRESERVE_UNKNOWN_FIELDS), &true.into(), detail));
    }

    versions.validate_each(errors);
    let names_path = path.child(CrdSpec::NAMES);
    for key in NAMES.into_iter().filter(|key| !spec.names()[key].is_set()) {
        errors.push(FieldError::required(names_path.child(key), ""));
    }

    validate_names(spec.names(), &names_path, errors);
    versions.validate_shared(errors);
    let strategy = spec.conversion().strategy();
    if spec.preserve_unknown_fields() && strategy != "None" {
        let detail = "must be None if spec.preserveUnknownFields is true";
        errors.push(FieldError::invalid_named("spec.conversion.strategy", &strategy.into(), detail));
    }
    validate_conversion(spec.conversion(), old, &path.child(CrdSpec::CONVERSION), errors);
}

fn is_established(crd: &Crd) -> bool {
    crd.status()
        .conditions()
        .iter()
        .any(|c| c.r#type() == "Established" && c.status() == "True")
}

/// Upstream: `validateEnumStrings`.
fn required_one_of(object: &Value, key: Name, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if object[key].is_set() {
        one_of(object, key, allowed, path, errors);
    } else {
        errors.push(FieldError::required(path.child(key), ""));
    }
}

fn validate_group(group: &str, path: Path, errors: &mut Errors) {
    if group.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }

    let messages = names::validate_dns1123_subdomain(group);
    if !messages.is_empty() {
        errors.push(FieldError::invalid(path, &group.into(), &messages.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(path, &group.into(), "should be a domain with at least one dot"));
    }
}

/// Upstream: `validateCustomResourceConversion`.
fn validate_conversion(conversion: &CustomResourceConversion, old: Option<&Crd>, path: &Path, errors: &mut Errors) {
    if !conversion.is_object() {
        return;
    }

    required_one_of(conversion, CustomResourceConversion::STRATEGY, &["None", "Webhook"], path, errors);
    let client = conversion.webhook().client_config();
    let versions = conversion.webhook().conversion_review_versions();
    let client_path = path.child("webhookClientConfig");
    let versions_path = path.child(WebhookConversion::CONVERSION_REVIEW_VERSIONS);

    if conversion.strategy() != "Webhook" {
        let detail = "should not be set when strategy is not set to Webhook";
        if client.is_object() {
            errors.push(FieldError::forbidden(client_path, detail));
        }
        if !versions.is_empty() {
            errors.push(FieldError::forbidden(versions_path, detail));
        }
        return;
    }

    if client.is_object() {
        webhook_client::validate(admissionregistration_v1::WebhookClientConfig::of(client), &client_path, errors);
        if let Some(old) = old.filter(|old| is_established(old)) {
            validate_ca_bundle(conversion, old.spec().conversion(), &client_path, errors);
        }
    } else {
        errors.push(FieldError::required(client_path, "required when strategy is set to Webhook"));
    }

    if versions.is_empty() {
        errors.push(FieldError::required(versions_path, ""));
    } else {
        webhook_client::validate_review_versions(versions, &versions_path, errors);
    }
}

/// Validates the conversion webhook's CA bundle, unless the old bundle was already invalid.
fn validate_ca_bundle(
    new: &CustomResourceConversion,
    old: &CustomResourceConversion,
    path: &Path,
    errors: &mut Errors,
) {
    let [bundle, old_bundle] = [new, old].map(|conversion| conversion.webhook().client_config().ca_bundle());
    let bundle_error = |bundle: &str| {
        if bundle.is_empty() {
            None
        } else {
            ca_bundle::no_certificate(bundle)
        }
    };
    if let (Some(cause), None) = (bundle_error(bundle), bundle_error(old_bundle)) {
        let detail = format!("unable to load root certificates: {cause}");
        let field_path = path.child("caBundle");
        errors.push(FieldError::invalid(field_path, &bundle.into(), &detail));
    }
}

/// Upstream: `ValidateCustomResourceDefinitionNames`.
fn validate_names(given: &Names, path: &Path, errors: &mut Errors) {
    for key in NAMES {
        let name = given[key].as_str().unwrap_or_default();
        if name.is_empty() {
            continue;
        }

        let mixed = key == Names::KIND || key == Names::LIST_KIND;
        let messages = names::validate_dns1035_label(&if mixed { name.to_lowercase() } else { name.to_owned() });
        if !messages.is_empty() {
            let start = if mixed {
                "may have mixed case, but should otherwise match: "
            } else {
                ""
            };
            let detail = format!("{start}{}", messages.join(","));
            errors.push(FieldError::invalid(path.child(key), &name.into(), &detail));
        }
    }

    validate_dns_labels(given.short_names(), &path.child(Names::SHORT_NAMES), errors);
    let kind = given.kind();
    if !kind.is_empty() && kind == given.list_kind() {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(path.child(Names::LIST_KIND), &kind.into(), detail));
    }
    validate_dns_labels(given.categories(), &path.child(Names::CATEGORIES), errors);
}

fn validate_dns_labels(labels: Items<&str>, path: &Path, errors: &mut Errors) {
    for (i, label) in labels.iter().enumerate() {
        validate_dns_label(label, path.index(i), errors);
    }
}

/// Upstream: `ValidateCustomResourceDefinitionStatus`.
fn validate_status(crd: &Crd, errors: &mut Errors) {
    let path = Path::STATUS;
    validate_names(crd.status().accepted_names(), &path.child(CustomResourceDefinitionStatus::ACCEPTED_NAMES), errors);
}

/// Upstream: `ValidateCustomResourceDefinitionStoredVersions`.
fn validate_stored_versions(crd: &Crd, errors: &mut Errors) {
    let stored = crd.status().stored_versions();
    let path = Path::STATUS;
    let path = path.child(CustomResourceDefinitionStatus::STORED_VERSIONS);
    if stored.is_empty() {
        errors.push(FieldError::invalid_rendered(path, "null", "must have at least one stored version"));
        return;
    }

    // Each version accounts for its entry once, so a second one of the same name finds none.
    let mut unclaimed: HashMap<&str, usize> = stored.iter().zip(0..).collect();
    let unlisted = crd
        .spec()
        .versions()
        .iter()
        .filter(|version| unclaimed.remove(version.name()).is_none() && version.storage());
    errors.extend(unlisted.map(|version| {
        let detail = format!("must have the storage version {}", version.name());
        FieldError::invalid(path, stored.raw(), &detail)
    }));

    for (i, name) in stored.iter().enumerate().filter(|(i, name)| unclaimed.get(name) == Some(i)) {
        let detail = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions \
             until a storage migration ensures no data remains persisted in {name} and removes {name} from \
             status.storedVersions"
        );
        errors.push(FieldError::invalid(path.index(i), &name.into(), &detail));
    }
}

/// Upstream: `validateAPIApproval`.
fn validate_api_approval(crd: &Crd, old: Option<&Crd>, errors: &mut Errors) {
    let state = approval::approval_state(crd);
    let protected = approval::is_protected(crd.spec().group());
    // An unchanged approval state is always accepted.
    if !protected || old.is_some_and(|old| approval::approval_state(old) == state) {
        return;
    }

    match state {
        Approval::Approved | Approval::Bypassed => {}
        Approval::Missing => errors.push(FieldError::required(approval::field_path(), &approval::message(crd))),
        Approval::Invalid => {
            let given = approval::annotation(crd).into();
            errors.push(FieldError::invalid(approval::field_path(), &given, &approval::message(crd)));
        }
    }
}

/// Upstream: `validatePreserveUnknownFields`.
fn validate_preserve_unknown_fields(crd: &Crd, old: Option<&Crd>, errors: &mut Errors) {
    let preserves = |crd: &Crd| crd.spec().preserve_unknown_fields();
    if preserves(crd) && !old.is_some_and(preserves) {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", &true.into(), detail));
    }
}
