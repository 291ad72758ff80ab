//! Compiles a CRD into a runtime [`Kind`] per version.
//!
//! [`build_kinds`] builds a descriptor for each version, as for a built-in resource, plus a [`CrdVersion`] with the
//! CRD-specific data. Schemas are expensive to compile, so [`Crd`] compiles them lazily. This module is pure. The
//! front-end watches CRDs and decides when to serve them.

pub mod conditions;
mod version;

use std::sync::Arc;

use bytes::Bytes;
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{CustomResourceDefinition, CustomResourceDefinitionVersion};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::value::{from_value, name};

use crate::crd::interner::{intern, intern_list};
use crate::descriptor::{ResourceDescriptor, Scope, StorageKind, Subresource};
use crate::kind::Kind;
use crate::kind::crd_version::VERBS;

pub use crate::crd::fields::{FieldPath, ScalePaths, SelectableField};
pub use crate::crd::{Crd, ObjectSchema};
pub use crate::kind::crd_version::{CrdVersion, convert};
pub use version::compare as compare_versions;

/// `groupPriorityMinimum` and `versionPriority` of custom resource groups.
pub const GROUP_PRIORITY: i32 = 1000;
pub const VERSION_PRIORITY: i32 = 100;

/// Returns a kind for each version of a CRD, served or not, under the CRD's accepted names.
///
/// `text` is the JSON of `crd`. `previous` is the state built from an earlier revision with the same schemas and names.
pub fn build_kinds(crd: &Value, text: Bytes, previous: Option<Arc<Crd>>) -> Vec<Arc<Kind>> {
    let crd = CustomResourceDefinition::of(crd);
    let compiled_crd = match previous {
        Some(previous) => {
            previous.replace_text(text);
            previous
        }
        None => Crd::new(crd, text),
    };

    let versions = crd.spec().versions();
    let Some(storage) = versions.iter().position(|version| version.storage()) else {
        return Vec::new();
    };

    let stored = Arc::new(build_kind(crd, &compiled_crd, storage, None));
    let others = (0..versions.len()).filter(|index| *index != storage);
    let others = others.map(|index| Arc::new(build_kind(crd, &compiled_crd, index, Some(stored.clone()))));
    let mut kinds: Vec<Arc<Kind>> = std::iter::once(stored.clone()).chain(others).collect();
    kinds.sort_by(|a, b| compare_versions(a.descriptor.version, b.descriptor.version));
    kinds
}

fn build_kind(
    crd: &CustomResourceDefinition,
    compiled_crd: &Arc<Crd>,
    index: usize,
    stored: Option<Arc<Kind>>,
) -> Kind {
    let version = CustomResourceDefinitionVersion::of(&crd.spec().versions().raw()[index]);
    let names = crd.status().accepted_names();
    let has_status = version.subresources().status().is_object();
    let scale = version.subresources().scale();
    let descriptor = ResourceDescriptor {
        group: intern(crd.spec().group()),
        version: intern(version.name()),
        kind: intern(names.kind()),
        plural: intern(names.plural()),
        singular: intern(names.singular()),
        list_kind: Some(intern(names.list_kind())).filter(|text| !text.is_empty()),
        short_names: intern_list(names.short_names().as_slice()),
        categories: intern_list(names.categories().as_slice()),
        scope: if crd.spec().scope() == "Cluster" {
            Scope::Cluster
        } else {
            Scope::Namespaced
        },
        verbs: VERBS,
        subresources: match (has_status, scale.is_object()) {
            (true, true) => &[Subresource::STATUS, Subresource::SCALE],
            (true, false) => &[Subresource::STATUS],
            (false, true) => &[Subresource::SCALE],
            (false, false) => &[],
        },
        storage: stored.as_ref().map(|kind| StorageKind {
            group: kind.descriptor.group,
            version: kind.descriptor.version,
            kind: kind.descriptor.kind,
        }),
        generation: true,
        unconditional_update: false,
        deprecation: Some(intern(&deprecation_warning(crd, version))).filter(|text| !text.is_empty()),
        ..ResourceDescriptor::NAMESPACED
    };

    let schema = version.schema().open_apiv3_schema();
    let revised = crd.metadata().generation() != 1;
    let fields = version.selectable_fields().iter().map(|field| field.json_path());
    let custom = CrdVersion {
        crd: compiled_crd.clone(),
        index,
        served: version.served(),
        revised,
        status_by_default: crd
            .spec()
            .versions()
            .iter()
            .any(|version| version.subresources().status().is_object())
            && schema
                .properties()
                .get(name::STATUS)
                .is_some_and(|status| !status.default().is_null()),
        terminating: crd.metadata().deletion_timestamp().is_some(),
        stored,
        scale: ScalePaths::parse(scale),
        // A copy, because a part of the CRD would keep all its JSON in memory.
        conversion_webhook: (crd.spec().conversion().strategy() == "Webhook")
            .then(|| from_value(crd.spec().conversion().webhook()).or_report_bug()),
        fields: fields
            .filter_map(|path| SelectableField::parse(path, schema, revised))
            .collect(),
    };

    Kind {
        custom: Some(Box::new(custom)),
        ..Kind::with_schema(descriptor, ObjectSchema::Custom(compiled_crd.clone(), index))
    }
}

/// Returns the warning for requests to a deprecated version, or an empty string.
fn deprecation_warning(crd: &CustomResourceDefinition, version: &CustomResourceDefinitionVersion) -> String {
    if !version.deprecated() {
        return String::new();
    }
    if let Some(custom_warning) = version.deprecation_warning() {
        return custom_warning.to_owned();
    }

    let group = crd.spec().group();
    let kind = crd.spec().names().kind();
    let name = version.name();
    let replacement = crd
        .spec()
        .versions()
        .iter()
        .filter(|other| other.served() && !other.deprecated())
        .map(|other| other.name())
        .filter(|other| compare_versions(other, name).is_lt())
        .min_by(|a, b| compare_versions(a, b));

    let advice = replacement
        .map(|replacement| format!("; use {group}/{replacement} {kind}"))
        .unwrap_or_default();
    format!("{group}/{name} {kind} is deprecated{advice}")
}
