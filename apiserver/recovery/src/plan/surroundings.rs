//! Foresees what the rest of the cluster means for a recovery: taken addresses, webhooks without their server, and
//! cluster-scoped objects that are gone too. What the operator may not read is not foreseen, and shows in the outcome.

use std::collections::HashSet;

use http::StatusCode;
use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::ValidatingWebhookConfiguration;
use kuorum_schema::api::core_v1::Service;

use super::{Action, Step};
use crate::api::{Api, Location, concurrently, list};
use crate::error::Result;
use crate::manifest::address_warning;
use crate::object_id::ObjectId;
use crate::rules::{SERVICES, WEBHOOKS};
use crate::selection::Selection;

/// How many objects a plan names for one reason.
const NAMED_MAX: usize = 100;

fn is_new_service(step: &Step) -> bool {
    step.id.resource == SERVICES && step.action == Action::Create
}

/// Returns what a Service has allocated, each with the words for it.
fn addresses(service: &Value) -> Vec<(String, &'static str)> {
    let spec = Service::of(service).spec();
    let ips = spec
        .cluster_ips()
        .iter()
        .filter(|ip| *ip != "None")
        .map(|ip| (ip.to_owned(), "cluster IP"));

    let ports = spec.ports().iter().map(|port| (port.node_port(), "node port"));
    let ports = ports.chain([(spec.health_check_node_port(), "health check node port")]);
    ips.chain(
        ports
            .filter(|(port, _)| *port != 0)
            .map(|(port, name)| (port.to_string(), name)),
    )
    .collect()
}

pub(super) fn note_taken_addresses(steps: &mut [Step], api: &dyn Api) -> Result<()> {
    let mut taken = HashSet::new();
    if steps.iter().any(is_new_service) {
        list(api, SERVICES, |service| taken.extend(addresses(service).into_iter().map(|(address, _)| address)))?;
    }

    for step in steps.iter_mut().filter(|step| is_new_service(step)) {
        let lost = addresses(&step.object)
            .into_iter()
            .filter(|(address, _)| taken.contains(address));
        step.notes
            .extend(lost.map(|(address, name)| address_warning(&format!("{name} {address}"))));
    }
    Ok(())
}

/// Warns of each webhook that fails closed, and whose Service has yet to be recovered.
pub(super) fn unserved_webhooks(steps: &[Step], api: &dyn Api) -> Result<Vec<String>> {
    let missing: HashSet<&ObjectId> = steps.iter().filter(|step| is_new_service(step)).map(|step| &step.id).collect();
    if missing.is_empty() {
        return Ok(Vec::new());
    }

    let mut warnings = Vec::new();
    for resource in WEBHOOKS {
        list(api, resource, |configuration| {
            // Both kinds have these fields.
            let configuration = ValidatingWebhookConfiguration::of(configuration);
            let mut closed = configuration
                .webhooks()
                .iter()
                .filter(|webhook| webhook.failure_policy() != Some("Ignore"));
            let unserved = closed.find_map(|webhook| {
                let service = webhook.client_config().service();
                missing.get(&ObjectId::new(SERVICES, service.namespace(), service.name()))
            });

            let id = ObjectId::new(resource, "", configuration.metadata().name());
            warnings.extend(unserved.map(|service| {
                format!(
                    "{id} rejects what it matches until {service} has pods again. If that blocks this recovery, delete \
                     the configuration, run this again, and then recover the configuration"
                )
            }));
        })?;
    }
    Ok(warnings)
}

/// Gives the commands for the cluster-scoped objects that were deleted since the moment, are still missing, and are not
/// recovered. Those of the namespace's Helm releases have their own, since any other may have been deleted on purpose.
pub(super) fn deleted_outside(selection: &Selection, api: &dyn Api) -> Result<Vec<String>> {
    let outside = selection.deleted_outside.iter();
    let outside = Vec::from_iter(outside.filter(|object| !selection.items.contains_key(&object.id)));
    let responses = concurrently(&outside, |object| Location::new(&object.id, &object.api_version).get(api));

    let mut of_releases = Vec::new();
    let mut others = Vec::new();
    for (object, response) in outside.into_iter().zip(responses) {
        match response?.code {
            StatusCode::OK => {}
            _ if object.is_of_release => of_releases.push(&object.id),
            _ => others.push(&object.id),
        }
    }

    let command = |ids: Vec<&ObjectId>| selection.advice.recover(ids, Some(selection.revision));
    let mut warnings = Vec::new();
    if !of_releases.is_empty() {
        warnings.push(format!(
            "cluster-scoped objects of the namespace's Helm releases were deleted too. To recover them, run `{}`",
            command(of_releases)
        ));
    }
    if others.len() > NAMED_MAX {
        warnings.push(format!("{} cluster-scoped objects were deleted too: see `kuorum ctl deleted`", others.len()));
    } else if !others.is_empty() {
        warnings.push(format!(
            "cluster-scoped objects were deleted too, perhaps on purpose. If they should return, run `{}`",
            command(others)
        ));
    }
    Ok(warnings)
}

/// Replaces the warnings beyond [`NAMED_MAX`] with a `summary` and their number.
pub(super) fn shorten(warnings: &mut Vec<String>, summary: &str) {
    if warnings.len() > NAMED_MAX {
        let rest = warnings.split_off(NAMED_MAX).len();
        warnings.push(format!("{summary} ({rest})"));
    }
}
