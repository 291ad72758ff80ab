//! Validation and table printer for ServiceCIDR.

use kuorum_schema::api::networking_v1::{ServiceCIDR, ServiceCIDRSpec};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;

use crate::descriptor::ResourceDescriptor;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::invalid_each;

pub const HOOKS: Hooks<ServiceCIDR> = Hooks {
    prepare_update: Some(prepare_update),
    validate_create: Some(|cidr, _| validate(cidr)),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    ..Hooks::NONE
};

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.enabled(Gate::ServiceCIDRStatusFieldWiping) {
        descriptor.hooks.keeps_status = true;
        descriptor.hooks.updates_status = true;
    }
}

const TABLE: TablePrinter<ServiceCIDR> = TablePrinter::new(
    &[NAME, table::field("CIDRs", "string", "io.k8s.api.networking.v1.ServiceCIDRSpec", "cidrs"), AGE],
    |cidr, now| {
        let list = table::join(cidr.spec().cidrs().iter());
        vec![table::name(cidr), list.into(), table::age(cidr, now)]
    },
);

fn prepare_update(new: &mut ServiceCIDR, old: &ServiceCIDR, context: &Context) {
    if context.subresource == "status" {
        crate::metadata::reset_for_status(new, old);
    }
}

/// Upstream: `ValidateServiceCIDR`.
fn validate(cidr: &ServiceCIDR) -> Errors {
    let mut errors = Errors::new();
    let list = cidr.spec().cidrs();
    let path = Path::new("spec.cidrs");
    let all = list.raw();
    if list.is_empty() {
        errors.push(FieldError::required(path, "at least one CIDR required"));
        return errors;
    }
    if list.len() > 2 {
        let rendered = crate::internal::render("ServiceCIDRSpec", cidr.spec());
        errors.push(FieldError::invalid_rendered(path, &rendered, "may only hold up to 2 values"));
        return errors;
    }

    for (i, text) in list.iter().enumerate() {
        invalid_each(path.index(i), text, names::validate_cidr_canonical(text), &mut errors);
    }

    // An invalid CIDR has no family.
    let is_v6 = |i| list.get(i).and_then(names::ip::is_ipv6_cidr);
    if is_v6(0).is_some() && is_v6(0) == is_v6(1) {
        let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(FieldError::invalid(path, all, detail));
    }
    errors
}

/// A second family may be added, but existing CIDRs are immutable. Upstream: `ValidateServiceCIDRUpdate`.
fn validate_update(new: &ServiceCIDR, old: &ServiceCIDR, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        return errors;
    }

    let after = new.spec().cidrs();
    let before = old.spec().cidrs();
    let path = Path::new("spec.cidrs");
    let grows = before.len() == 1 && after.len() == 2;
    if after.len() != before.len() && !grows {
        errors.push(FieldError::invalid(
            path,
            new.as_sent(ServiceCIDR::SPEC).as_sent(ServiceCIDRSpec::CIDRS),
            "field is immutable",
        ));
        return errors;
    }

    for (i, (new, old)) in after.iter().zip(before).enumerate() {
        if new != old {
            errors.push(FieldError::invalid(path.index(i), &new.into(), "field is immutable"));
        }
    }

    if grows {
        errors.append(&mut validate(new));
    }
    errors
}
