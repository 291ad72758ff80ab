//! Defaulting, validation, warnings and table printer for NetworkPolicy.

use std::collections::HashSet;
use std::net::IpAddr;

use kuorum_schema::api::Items;
use kuorum_schema::api::networking_v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names::cidr_warnings;
use kuorum_schema::names::ip::{mask, parse_cidr_sloppy};
use kuorum_schema::value::Name;
use kuorum_schema::{Value, json};

use crate::equality::identical_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::label_selector::{self, AllowedValues};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{one_of, validate_legacy_cidr, validate_port, validate_port_or_name};

pub const HOOKS: Hooks<NetworkPolicy> = Hooks {
    default: Some(default),
    desired_state_changed: Some(|new, old| !identical_field(new, old, NetworkPolicy::SPEC)),
    validate_create: Some(|policy, context| validate(policy, NetworkPolicy::of(&Value::Null), context.features)),
    revalidate: Some(|new, old, context| validate(new, old, context.features)),
    validate_update: Some(|new, old, context| validate(new, old, context.features)),
    warnings: Some(|policy, _| warnings(policy)),
    table: Some(TABLE),
    validates_twice_until: Some(Change::MORE_SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

const TABLE: TablePrinter<NetworkPolicy> = TablePrinter::new(
    &[NAME, table::field("Pod-Selector", "string", "io.k8s.api.networking.v1.NetworkPolicySpec", "podSelector"), AGE],
    |policy, now| {
        let selector = table::label_selector(policy.spec().pod_selector());
        vec![table::name(policy), selector.into(), table::age(policy, now)]
    },
);

/// Upstream: `SetDefaults_NetworkPolicy`.
fn default(policy: &mut NetworkPolicy) {
    // A spec with only empty lists counts as absent, but those lists bump the generation.
    let sent = policy.as_sent(NetworkPolicy::SPEC).clone();
    policy.spec_mut().set_default(sent);

    let spec = policy.spec_mut().or_insert();
    let default_port = |port: &mut NetworkPolicyPort| port.protocol_mut().set_default("TCP");
    spec.ingress_mut()
        .items()
        .flat_map(|rule| rule.ports_mut().items())
        .for_each(default_port);
    spec.egress_mut()
        .items()
        .flat_map(|rule| rule.ports_mut().items())
        .for_each(default_port);

    if spec.policy_types().is_empty() {
        let types = if !spec.egress().is_empty() {
            json!(["Ingress", "Egress"])
        } else {
            json!(["Ingress"])
        };
        spec.policy_types_mut().set(types);
    }
}

/// Each rule direction and its peer field.
const DIRECTIONS: [(Name, Name); 2] = [
    (NetworkPolicySpec::INGRESS, NetworkPolicyIngressRule::FROM),
    (NetworkPolicySpec::EGRESS, NetworkPolicyEgressRule::TO),
];

/// Returns every CIDR in the policy with its field path.
fn address_blocks(policy: &NetworkPolicy) -> Vec<(String, &str)> {
    let mut blocks = Vec::new();
    for (direction, peers) in DIRECTIONS {
        for (i, rule) in Items::<&Value>::of(&policy.spec()[direction]).iter().enumerate() {
            for (j, peer) in Items::<&NetworkPolicyPeer>::of(&rule[peers]).iter().enumerate() {
                let path = format!("spec.{direction}[{i}].{peers}[{j}].ipBlock");
                let cidr = Some(peer.ip_block().cidr()).filter(|cidr| !cidr.is_empty());
                blocks.extend(cidr.map(|cidr| (format!("{path}.cidr"), cidr)));
                let excepts = peer.ip_block().except().iter().enumerate();
                blocks.extend(excepts.map(|(k, except)| (format!("{path}.except[{k}]"), except)));
            }
        }
    }
    blocks
}

fn warnings(policy: &NetworkPolicy) -> Vec<String> {
    let blocks = address_blocks(policy).into_iter();
    blocks
        .flat_map(|(path, cidr)| cidr_warnings(cidr).into_iter().map(move |warning| format!("{path}: {warning}")))
        .collect()
}

/// The format of CIDRs that `old` already has is not revalidated. Upstream: `ValidateNetworkPolicySpec`.
fn validate(policy: &NetworkPolicy, old: &NetworkPolicy, features: Features) -> Errors {
    let mut errors = Errors::new();
    let path = Path::SPEC;
    let spec = policy.spec();
    let old_cidrs: HashSet<&str> = address_blocks(old).into_iter().map(|(_, cidr)| cidr).collect();
    let validate_cidr = |path: Path, cidr: &str, errors: &mut Errors| {
        if !old_cidrs.contains(cidr) {
            validate_legacy_cidr(path, cidr, features, errors);
        }
    };

    let allowed_values = AllowedValues::replacing([old.spec().pod_selector()]);
    label_selector::validate_with(
        spec.pod_selector(),
        allowed_values,
        &path.child(NetworkPolicySpec::POD_SELECTOR),
        &mut errors,
    );

    for (direction, peers) in DIRECTIONS {
        let list = path.child(direction);
        for (i, rule) in Items::<&NetworkPolicyIngressRule>::of(&spec[direction]).iter().enumerate() {
            let path = list.index(i);
            let ports = path.child(NetworkPolicyIngressRule::PORTS);
            for (j, entry) in rule.ports().iter().enumerate() {
                validate_policy_port(entry, features, &ports.index(j), &mut errors);
            }

            let list = path.child(peers);
            for (j, entry) in Items::<&NetworkPolicyPeer>::of(&rule[peers]).iter().enumerate() {
                validate_peer(entry, allowed_values, &validate_cidr, &list.index(j), &mut errors);
            }
        }
    }

    let types = spec.policy_types();
    if types.len() > 2 {
        let detail = "may not specify more than two policyTypes";
        errors.push(FieldError::invalid(
            path.child(NetworkPolicySpec::POLICY_TYPES),
            spec.policy_types().raw(),
            detail,
        ));
        return errors;
    }

    for (i, kind) in types.iter().enumerate() {
        if kind != "Ingress" && kind != "Egress" {
            let list = path.child(NetworkPolicySpec::POLICY_TYPES);
            errors.push(FieldError::not_supported(list.index(i), &kind.into(), &["Ingress", "Egress"]));
        }
    }
    errors
}

/// Upstream: `ValidateNetworkPolicyPort`.
fn validate_policy_port(entry: &NetworkPolicyPort, features: Features, path: &Path, errors: &mut Errors) {
    one_of(entry, NetworkPolicyPort::PROTOCOL, &["TCP", "UDP", "SCTP"], path, errors);
    let first = entry.port();
    let last = &entry[NetworkPolicyPort::END_PORT];
    let field_path = path.child(NetworkPolicyPort::END_PORT);

    match first {
        Value::Null if !last.is_null() => {
            errors.push(FieldError::invalid(field_path, last, "may not be specified when `port` is not specified"));
        }
        Value::Null => {}
        Value::String(_) => {
            if !last.is_null() {
                errors.push(FieldError::invalid(field_path, last, "may not be specified when `port` is non-numeric"));
            }
            validate_port_or_name(first, path.child(NetworkPolicyPort::PORT), errors);
        }
        _ => {
            validate_port(first, path.child(NetworkPolicyPort::PORT), errors);
            if last.is_null() {
                return;
            }

            if last.as_i64() < first.as_i64() {
                let shown = if features.has(Change::CORRECT_VALUES_IN_ERRORS) {
                    last
                } else {
                    first
                };
                errors.push(FieldError::invalid(field_path, shown, "must be greater than or equal to `port`"));
            }
            validate_port(last, field_path, errors);
        }
    }
}

/// Validates the format of a CIDR value.
type CidrRule<'a> = &'a dyn Fn(Path, &str, &mut Errors);

/// Upstream: `ValidateNetworkPolicyPeer`.
fn validate_peer(
    peer: &NetworkPolicyPeer,
    allowed_values: AllowedValues,
    validate_cidr: CidrRule,
    path: &Path,
    errors: &mut Errors,
) {
    let mut count = 0;
    for (key, selector) in [("podSelector", peer.pod_selector()), ("namespaceSelector", peer.namespace_selector())] {
        if selector.is_object() {
            count += 1;
            label_selector::validate_with(selector, allowed_values, &path.child(key), errors);
        }
    }

    let block = peer.ip_block();
    if block.is_object() {
        validate_ip_block(block, validate_cidr, &path.child(NetworkPolicyPeer::IP_BLOCK), errors);
    }

    if count == 0 && !block.is_object() {
        errors.push(FieldError::required(path, "must specify a peer"));
    } else if block.is_object() && count > 0 {
        errors.push(FieldError::forbidden(path, "may not specify both ipBlock and another peer"));
    }
}

/// Upstream: `ValidateIPBlock`.
fn validate_ip_block(block: &IPBlock, validate_cidr: CidrRule, path: &Path, errors: &mut Errors) {
    let cidr = block.cidr();
    if cidr.is_empty() {
        errors.push(FieldError::required(path.child(IPBlock::CIDR), ""));
        return;
    }

    validate_cidr(path.child(IPBlock::CIDR), cidr, errors);
    let Some((network, length)) = parse_cidr_sloppy(cidr) else { return };
    let list = path.child(IPBlock::EXCEPT);
    for (i, text) in block.except().iter().enumerate() {
        validate_cidr(list.index(i), text, errors);
        let inside = |(address, except_length): (IpAddr, u8)| {
            except_length > length && mask(address, length) == mask(network, length)
        };
        if parse_cidr_sloppy(text).is_some_and(|except| !inside(except)) {
            errors.push(FieldError::invalid(list.index(i), &text.into(), "must be a strict subset of `cidr`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_cidrs_are_not_revalidated() {
        let policy = |cidr: &str, except: &str| json!({"spec": {"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": cidr, "except": [except]}}]}]}});
        let non_strict = policy("10.0.0.1/8", "10.1.0.0/16");
        assert_eq!(
            validate(NetworkPolicy::of(&non_strict), NetworkPolicy::of(&Value::Null), Features::default())[0].field,
            "spec.egress[0].to[0].ipBlock.cidr"
        );
        assert!(
            validate(NetworkPolicy::of(&non_strict), NetworkPolicy::of(&non_strict), Features::default()).is_empty()
        );
        assert_eq!(
            warnings(NetworkPolicy::of(&policy("FD00::/8", "fd00:0::/16"))),
            [
                r#"spec.egress[0].to[0].ipBlock.cidr: IPv6 CIDR value "FD00::/8" should be in RFC 5952 canonical format ("fd00::/8")"#,
                r#"spec.egress[0].to[0].ipBlock.except[0]: IPv6 CIDR value "fd00:0::/16" should be in RFC 5952 canonical format ("fd00::/16")"#,
            ]
        );
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let block = |except: &str| json!({"from": [{"ipBlock": {"cidr": "10.0.0.0/16", "except": [except]}}]});
        let port = |port: Value, end: Value| json!({"ports": [{"protocol": "TCP", "port": port, "endPort": end}]});
        for (rule, msg) in [
            (block("10.0.1.0/24"), None),
            (block("10.0.0.0/16"), Some("must be a strict subset of `cidr`")),
            (block("10.1.0.0/24"), Some("must be a strict subset of `cidr`")),
            (port(80.into(), 90.into()), None),
            (port(80.into(), 79.into()), Some("must be greater than or equal to `port`")),
            (port("http".into(), 90.into()), Some("may not be specified when `port` is non-numeric")),
            (port(Value::Null, 90.into()), Some("may not be specified when `port` is not specified")),
        ] {
            let policy = json!({"spec": {"podSelector": {}, "ingress": [rule]}});
            let errors = validate(NetworkPolicy::of(&policy), NetworkPolicy::of(&Value::Null), Features::default());
            assert_eq!(errors.len(), usize::from(msg.is_some()), "{policy}: {errors:?}");
            assert!(errors.iter().all(|error| error.message.ends_with(msg.unwrap_or(""))), "{errors:?}");
        }
    }
}
