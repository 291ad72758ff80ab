//! Strategy hooks and table printer for CertificateSigningRequest. Creation records the requestor, and approval and
//! issuance use separate subresources.

use std::collections::HashMap;

use kuorum_schema::{Value, json};

use super::validate;
use crate::descriptor::SelectableField;
use crate::hooks::{Column, Context, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::table::{self, AGE, NAME};
use crate::value::{child, copy_field, get, int, is_set, items, items_mut, remove, set, text};

pub const HOOKS: Hooks = Hooks {
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    table: Some(TABLE),
    validate_name: |name, _| kuorum_schema::names::validate_path_segment_name(name),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectUpdate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] =
    &[SelectableField { name: "spec.signerName", value: |csr| text(csr, "spec.signerName").to_owned() }];

/// kube-apiserver's printer still uses the description of the v1beta1 type, which is no longer published.
const SIGNER_NAME: Column = table::column(
    "SignerName",
    "string",
    "Requested signer for the request. It is a qualified name in the form: `scope-hostname.io/name`. If empty, it will be defaulted:\n 1. If it's a kubelet client certificate, it is assigned\n    \"kubernetes.io/kube-apiserver-client-kubelet\".\n 2. If it's a kubelet serving certificate, it is assigned\n    \"kubernetes.io/kubelet-serving\".\n 3. Otherwise, it is assigned \"kubernetes.io/legacy-unknown\".\nDistribution of trust for signers happens out of band. You can select on this field using `spec.signerName`.",
);

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        AGE,
        SIGNER_NAME,
        table::column("Requestor", "string", "Base64-encoded PKCS#10 CSR data"),
        table::field(
            "RequestedDuration",
            "string",
            "io.k8s.api.certificates.v1.CertificateSigningRequestSpec",
            "expirationSeconds",
        ),
        table::column("Condition", "string", "Conditions applied to the request, such as approval or denial."),
    ],
    |csr, now| {
        let duration = int(csr, "spec.expirationSeconds").map(kuorum_schema::time::human_duration);
        vec![
            table::name(csr),
            table::age(csr, now),
            table::or_none(text(csr, "spec.signerName")),
            text(csr, "spec.username").into(),
            duration.map_or_else(|| "<none>".into(), Value::from),
            format_condition(csr).into(),
        ]
    },
);

/// Upstream: `extractCSRStatus`.
fn format_condition(csr: &Value) -> String {
    let has = |kind: &str| items(csr, "status.conditions").iter().any(|c| text(c, "type") == kind);
    let mut state = match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    }
    .to_owned();
    if has("Failed") {
        state.push_str(",Failed");
    }
    if is_set(csr, "status.certificate") {
        state.push_str(",Issued");
    }
    state
}

/// Records the requesting user and clears the status. Upstream: `PrepareForCreate`.
fn prepare_create(csr: &mut Value, context: &Context) {
    let Some(spec) = child(csr, "spec") else { return };
    for key in ["username", "uid", "groups", "extra"] {
        remove(spec, key);
    }
    set(spec, "username", context.user);
    if !context.uid.is_empty() {
        set(spec, "uid", context.uid);
    }
    if !context.groups.is_empty() {
        set(spec, "groups", context.groups.to_vec());
    }
    if let Some(extra) = context.extra.filter(|extra| !extra.is_empty()) {
        set(spec, "extra", json!(extra));
    }
    set(csr, "status", json!({}));
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    copy_field(new, old, "spec");
    match context.subresource {
        "approval" => {
            let conditions = get(new, "status.conditions").clone();
            copy_field(new, old, "status");
            if let Some(status) = child(new, "status") {
                set(status, "conditions", conditions);
            }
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
fn preserve_decisions(new: &mut Value, old: &Value) {
    for decision in ["Approved", "Denied"] {
        let of_kind = |csr: &Value| -> Vec<Value> {
            items(csr, "status.conditions").iter().filter(|c| text(c, "type") == decision).cloned().collect()
        };
        let before = of_kind(old);
        if before.len() != of_kind(new).len() {
            continue;
        }
        let Some(status) = crate::value::existing(new, "status") else { return };
        let decided = items_mut(status, "conditions").iter_mut().filter(|c| text(c, "type") == decision);
        for (condition, kept) in decided.zip(before) {
            *condition = kept;
        }
    }
}

/// Upstream: `populateConditionTimestamps`.
fn populate_condition_timestamps(new: &mut Value, old: &Value, now: &str) {
    let before = items(old, "status.conditions").iter().rev();
    let times: HashMap<_, _> =
        before.map(|c| ((text(c, "type"), text(c, "status")), text(c, "lastTransitionTime"))).collect();
    let Some(status) = child(new, "status") else { return };
    for condition in items_mut(status, "conditions") {
        if !is_set(condition, "lastUpdateTime") {
            set(condition, "lastUpdateTime", now);
        }
        if !is_set(condition, "lastTransitionTime") {
            let kept =
                times.get(&(text(condition, "type"), text(condition, "status"))).copied().filter(|t| !t.is_empty());
            let stamp = kept.unwrap_or(now).to_owned();
            set(condition, "lastTransitionTime", stamp);
        }
    }
}
