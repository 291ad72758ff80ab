//! Strategy hooks and table printer for CertificateSigningRequest. Creation records the requestor, and approval and
//! issuance use separate subresources.

use std::collections::HashMap;

use kuorum_schema::api::certificates_v1::CertificateSigningRequest as Csr;
use kuorum_schema::features::Release;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, json};

use super::validate;
use crate::descriptor::SelectableField;
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::table::{self, AGE, Column, Doc, NAME, TablePrinter};

const PASSES: &[Pass] = &[Pass::MetadataCreate, Pass::ObjectUpdate, Pass::MetadataUpdate];

pub const HOOKS: Hooks<Csr> = Hooks {
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    table: Some(TABLE),
    validate_name: |_, _| Vec::new(),
    update_passes: PASSES,
    status_passes: PASSES,
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "spec.signerName",
    value: |csr| Csr::of(csr).spec().signer_name().to_owned(),
}];

/// kube-apiserver's printer still uses the descriptions of the v1beta1 type, which is no longer published. 1.38 changed
/// how they start.
macro_rules! beta_column {
    ($name:literal, $before:literal, $after:literal, $rest:literal) => {
        Column {
            doc: Doc::Reworded {
                before: concat!($before, $rest),
                since: Release::new(38),
                after: concat!($after, $rest),
            },
            ..table::column($name, "string", "")
        }
    };
}

const SIGNER_NAME: Column = beta_column!(
    "SignerName",
    "Requested ",
    "signerName is the requested ",
    "signer for the request. It is a qualified name in the form: `scope-hostname.io/name`. If empty, it will be defaulted:\n 1. If it's a kubelet client certificate, it is assigned\n    \"kubernetes.io/kube-apiserver-client-kubelet\".\n 2. If it's a kubelet serving certificate, it is assigned\n    \"kubernetes.io/kubelet-serving\".\n 3. Otherwise, it is assigned \"kubernetes.io/legacy-unknown\".\nDistribution of trust for signers happens out of band. You can select on this field using `spec.signerName`."
);

const TABLE: TablePrinter<Csr> = TablePrinter::new(
    &[
        NAME,
        AGE,
        SIGNER_NAME,
        beta_column!("Requestor", "", "request is ", "Base64-encoded PKCS#10 CSR data"),
        table::field(
            "RequestedDuration",
            "string",
            "io.k8s.api.certificates.v1.CertificateSigningRequestSpec",
            "expirationSeconds",
        ),
        table::column("Condition", "string", "Conditions applied to the request, such as approval or denial."),
    ],
    |csr, now| {
        let duration = csr.spec().expiration_seconds().map(kuorum_schema::time::human_duration);
        vec![
            table::name(csr),
            table::age(csr, now),
            table::or_none(csr.spec().signer_name()),
            csr.spec().username().into(),
            duration.map_or_else(|| "<none>".into(), Value::from),
            format_condition(csr).into(),
        ]
    },
);

/// Upstream: `extractCSRStatus`.
fn format_condition(csr: &Csr) -> String {
    let has = |kind: &str| csr.status().conditions().iter().any(|c| c.r#type() == kind);
    let mut state = match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    }
    .to_owned();
    if has("Failed") {
        state.push_str(",Failed");
    }

    if !csr.status().certificate().is_empty() {
        state.push_str(",Issued");
    }
    state
}

/// Records the requesting user and clears the status. Upstream: `PrepareForCreate`.
fn prepare_create(csr: &mut Csr, context: &Context) {
    let spec = csr.spec_mut().or_insert();
    spec.username_mut().set(context.user);
    spec.uid_mut().set(Some(context.uid).filter(|uid| !uid.is_empty()));
    spec.groups_mut().set(Some(context.groups).filter(|groups| !groups.is_empty()));
    spec.extra_mut().set(context.extra.filter(|extra| !extra.is_empty()).to_value());
    csr.status_mut().set(json!({}));
}

fn prepare_update(new: &mut Csr, old: &Csr, context: &Context) {
    new.spec_mut().copy_from(old);
    match context.subresource {
        "approval" => {
            let conditions = new.status().conditions().raw().clone();
            new.status_mut().copy_from(old);
            new.status_mut().or_insert().conditions_mut().set(conditions);
            populate_condition_timestamps(new, old, context.now);
        }
        "status" => {
            preserve_decisions(new, old);
            populate_condition_timestamps(new, old, context.now);
        }
        _ => {}
    }
}

/// Restores the old Approved and Denied conditions if their number is unchanged. Validation rejects additions and
/// removals. Upstream: `preserveConditionInstances`.
fn preserve_decisions(new: &mut Csr, old: &Csr) {
    for decision in ["Approved", "Denied"] {
        let of_kind = |csr: &Csr| -> Vec<Value> {
            csr.status()
                .conditions()
                .iter()
                .filter(|c| c.r#type() == decision)
                .map(ToValue::to_value)
                .collect()
        };
        let before = of_kind(old);
        if before.len() != of_kind(new).len() {
            continue;
        }
        let Some(status) = new.status_mut().existing() else { return };

        let decided = status.conditions_mut().items().filter(|c| c.r#type() == decision);
        for (condition, kept) in decided.zip(before) {
            **condition = kept;
        }
    }
}

/// Upstream: `populateConditionTimestamps`.
fn populate_condition_timestamps(new: &mut Csr, old: &Csr, now: &str) {
    let before = old.status().conditions().iter().rev();
    let times: HashMap<_, _> = before.map(|c| ((c.r#type(), c.status()), c.last_transition_time())).collect();
    let status = new.status_mut().or_insert();
    for condition in status.conditions_mut().items() {
        let kept = times
            .get(&(condition.r#type(), condition.status()))
            .filter(|time| !time.is_empty());
        let transition_time = Value::from(*kept.unwrap_or(&now));
        condition.last_update_time_mut().set_default(now);
        condition.last_transition_time_mut().set_default(transition_time);
    }
}
