//! Defaulting, strategy hooks, warnings and table printer for PersistentVolumeClaim.

mod validate;

use kuorum_schema::api::core_v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, TypedObjectReference,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};

use super::storage;
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::{claim_spec, resources, volumes};
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<PersistentVolumeClaim> = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    revalidate: Some(validate::revalidate),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    validates_twice_until: Some(Change::SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.core.v1.PersistentVolumeClaimSpec";
const STATUS: &str = "io.k8s.api.core.v1.PersistentVolumeClaimStatus";

const TABLE: TablePrinter<PersistentVolumeClaim> = TablePrinter::new(
    &[
        NAME,
        table::field("Status", "string", STATUS, "phase"),
        table::field("Volume", "string", SPEC, "volumeName"),
        table::field("Capacity", "string", STATUS, "capacity"),
        table::field("Access Modes", "string", STATUS, "accessModes"),
        table::column("StorageClass", "string", "StorageClass of the pvc"),
        table::column("VolumeAttributesClass", "string", "VolumeAttributesClass of the pvc"),
        AGE,
        table::field("VolumeMode", "string", SPEC, "volumeMode").wide(),
    ],
    cells,
);

/// Upstream: `printPersistentVolumeClaim`.
fn cells(claim: &PersistentVolumeClaim, now: i64) -> Vec<Value> {
    let bound = !claim.spec().volume_name().is_empty();
    let phase = if claim.metadata().deletion_timestamp().is_some() {
        "Terminating"
    } else {
        claim.status().phase()
    };

    let capacity = &claim.status().capacity().raw()["storage"];
    vec![
        table::name(claim),
        phase.into(),
        claim.spec().volume_name().into(),
        if bound { table::quantity(capacity).into() } else { "".into() },
        if bound {
            storage::format_access_modes(claim.status().access_modes()).into()
        } else {
            "".into()
        },
        storage::class(claim).into(),
        claim.spec().volume_attributes_class_name().unwrap_or("<unset>").into(),
        table::age(claim, now),
        table::or_unset(claim.spec().volume_mode().unwrap_or_default()),
    ]
}

/// Defaults a claim or a StatefulSet's claim template. Upstream: `SetDefaults_PersistentVolumeClaim`.
pub fn default(claim: &mut PersistentVolumeClaim) {
    let spec = claim.spec_mut().or_insert();
    volumes::default_claim_spec(spec);
    if let Some(requirements) = spec.resources_mut().existing() {
        resources::round_up(requirements.limits_mut().raw());
        resources::round_up(requirements.requests_mut().raw());
    }

    if let Some(status) = claim.status_mut().existing() {
        resources::round_up(status.capacity_mut().raw());
        resources::round_up(status.allocated_resources_mut().raw());
    }
    if claim.status().phase().is_empty() {
        claim.status_mut().or_insert().phase_mut().set("Pending");
    }
}

fn prepare_create(claim: &mut PersistentVolumeClaim, context: &Context) {
    claim
        .status_mut()
        .set(object!(PersistentVolumeClaimStatus { PHASE: "Pending" }));
    let Some(spec) = claim.spec_mut().existing() else { return };
    drop_cross_namespace_source(spec, context.features);
    drop_unsupported_source(spec, PersistentVolumeClaimSpec::of(&Value::Null));
    normalize_data_sources(spec);
}

fn prepare_update(new: &mut PersistentVolumeClaim, old: &PersistentVolumeClaim, context: &Context) {
    if context.subresource.is_empty()
        && let Some(spec) = new.spec_mut().existing()
    {
        if old.spec().data_source_ref().is_null() {
            drop_cross_namespace_source(spec, context.features);
        }
        drop_unsupported_source(spec, old.spec());
        normalize_data_sources(spec);
    }
}

/// Drops a cross-namespace data source if its feature gate is off. Claim templates keep theirs, as upstream's do.
fn drop_cross_namespace_source(spec: &mut PersistentVolumeClaimSpec, features: Features) {
    let has_namespace = !spec.data_source_ref().namespace().unwrap_or_default().is_empty();
    if has_namespace && !features.enabled(Gate::CrossNamespaceVolumeDataSource) {
        spec.data_source_ref_mut().remove();
    }
}

/// Drops a `dataSource` that is neither a claim nor a snapshot. Other kinds belong in `dataSourceRef`. Upstream:
/// `EnforceDataSourceBackwardsCompatibility`.
fn drop_unsupported_source(spec: &mut PersistentVolumeClaimSpec, old_spec: &PersistentVolumeClaimSpec) {
    // An existing source is immutable, and a client that sets `dataSourceRef` expects validation of both fields.
    if old_spec.data_source().is_set() || old_spec.data_source_ref().is_set() || !spec.data_source_ref().is_null() {
        return;
    }
    let Some(source) = spec.data_source_mut().existing() else { return };

    let is_supported = matches!(
        (source.api_group().unwrap_or_default(), source.kind()),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    if !is_supported {
        spec.data_source_mut().remove();
    }
}

/// Mirrors `dataSource` and `dataSourceRef` unless the latter has a namespace. Upstream: `NormalizeDataSources`.
pub fn normalize_data_sources(spec: &mut Value) {
    let spec = PersistentVolumeClaimSpec::of_mut(spec);
    let source = spec.data_source().to_value();
    let mut reference = spec.data_source_ref().to_value();
    if reference.is_null() {
        spec.data_source_ref_mut().set(source);
    } else if source.is_null() && spec.data_source_ref().namespace().unwrap_or_default().is_empty() {
        TypedObjectReference::of_mut(&mut reference).namespace_mut().remove();
        spec.data_source_mut().set(reference);
    }
}

fn warnings(new: &PersistentVolumeClaim, _: Option<&PersistentVolumeClaim>) -> Vec<String> {
    let mut warnings: Vec<String> = storage::class_annotation_warning(new).into_iter().collect();
    claim_spec::warnings(new.spec(), &Path::SPEC, &mut warnings);
    warnings
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_cross_namespace_source_needs_its_gate() {
        let source = json!({"kind": "PersistentVolumeClaim", "name": "a", "namespace": "other"});
        for enabled in [false, true] {
            let features = Features::default().with(Gate::CrossNamespaceVolumeDataSource, enabled);
            let mut claim = json!({"spec": {"dataSourceRef": source}});
            prepare_create(PersistentVolumeClaim::of_mut(&mut claim), &Context { features, ..Context::default() });
            assert_eq!(claim["spec"]["dataSourceRef"].is_set(), enabled);
            assert!(claim["spec"]["dataSource"].is_null());
        }
    }

    #[test]
    fn an_unsupported_data_source_is_dropped_only_for_legacy_clients() {
        let source = json!({"apiGroup": "example.com", "kind": "Backup", "name": "a"});
        let claim = json!({"kind": "PersistentVolumeClaim", "name": "b"});
        for (mut spec, old_spec, is_kept) in [
            (json!({"dataSource": source}), Value::Null, false),
            (json!({"dataSource": claim}), Value::Null, true),
            (json!({"dataSource": source, "dataSourceRef": claim}), Value::Null, true),
            (json!({"dataSource": source}), json!({"dataSource": source}), true),
            (json!({"dataSource": source}), json!({"dataSourceRef": source}), true),
        ] {
            drop_unsupported_source(
                PersistentVolumeClaimSpec::of_mut(&mut spec),
                PersistentVolumeClaimSpec::of(&old_spec),
            );
            assert_eq!(spec["dataSource"].is_set(), is_kept, "{spec} {old_spec}");
        }
    }
}
