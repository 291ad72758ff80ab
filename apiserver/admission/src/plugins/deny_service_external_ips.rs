//! The DenyServiceExternalIPs plugin rejects new `externalIPs` in a Service, which could hijack traffic. Existing
//! entries may be kept.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Service;

use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct DenyServiceExternalIps;

impl Plugin for DenyServiceExternalIps {
    fn name(&self) -> &'static str {
        "DenyServiceExternalIPs"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let applies = review.is_operation_on(&[Operation::Create, Operation::Update], "", "Service");
        let adds = applies && adds_addresses(Service::of(object?), old.map(Service::of));
        adds.then(|| reject(review.forbidden("Use of external IPs is denied by admission control")))
    }
}

fn adds_addresses(new: &Service, old: Option<&Service>) -> bool {
    let existing: HashSet<&str> = old.into_iter().flat_map(|old| old.spec().external_ips()).collect();
    new.spec().external_ips().iter().any(|address| !existing.contains(address))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn existing_addresses_can_be_kept_or_removed() {
        let service = |addresses: &[&str]| json!({"spec": {"externalIPs": addresses}});
        let cases = [
            (service(&[]), None, false),
            (service(&["1.1.1.1"]), None, true),
            (service(&["1.1.1.1"]), Some(service(&["1.1.1.1", "2.2.2.2"])), false),
            (service(&["3.3.3.3"]), Some(service(&["1.1.1.1"])), true),
        ];
        for (new, old, expected) in cases {
            assert_eq!(adds_addresses(Service::of(&new), old.as_ref().map(Service::of)), expected, "{new} {old:?}");
        }
    }
}
