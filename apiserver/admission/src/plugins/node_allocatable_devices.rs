//! The part of NodeDeclaredFeatureValidator that concerns ResourceSlices. A device may stand for a node's CPU or memory
//! only if the kubelet of every node that can use it knows that.

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::Namespaces;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{NodeSelector, NodeSelectorRequirement};
use kuorum_schema::api::resource_v1::{Device, ResourceSlice, ResourceSliceSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::selector::{Operator, Requirement, Selector};
use serde::Deserialize;

use crate::lister::{Lister, Metadata, check_with_fresh_retry, null_as_default};
use crate::{AdmissionFuture, Review};

const NODES: Lister = Lister("", "v1", "nodes");

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    metadata: Metadata,
    #[serde(deserialize_with = "null_as_default")]
    status: NodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    #[serde(deserialize_with = "null_as_default")]
    declared_features: Vec<String>,
}

impl Node {
    fn lacks(&self, feature: &str) -> bool {
        !self.status.declared_features.iter().any(|declared| declared == feature)
    }
}

/// Upstream: `validateNodeAllocatableDRA`.
pub fn validate<'a>(review: &'a Review<'_>, object: &Value) -> Option<AdmissionFuture<'a>> {
    if !review.request.app.features().enabled(Gate::DRANodeAllocatableResources) {
        return None;
    }

    let mut slice = object.clone();
    if let Some(convert) = review.kind.descriptor.hooks.to_storage {
        convert(&mut slice);
    }
    check_with_fresh_retry(review.request, move || check(review, ResourceSlice::of(&slice)))
}

fn check(review: &Review<'_>, slice: &ResourceSlice) -> Result<(), ApiError> {
    let feature = if review.request.app.features().has(Change::EXTRA_ALLOCATABLE_FEATURE) {
        "DRAExtraNodeAllocatableResources"
    } else {
        "DRANodeAllocatableResources"
    };
    let spec = slice.spec();
    let devices = spec.devices().iter();
    let devices = devices.filter(|device| !device.node_allocatable_resources().is_empty());
    let placements: Vec<_> = devices.map(|device| (device.name(), Placement::of(device, spec))).collect();

    let mut lacking: Vec<Node> = Vec::new();
    if placements.iter().any(|(_, placement)| !matches!(placement, Placement::Node(_))) {
        lacking = NODES.list(review.request, Namespaces::All)?;
        lacking.retain(|node| node.lacks(feature));
    }

    let unsupported = |node: &Node| {
        review.forbidden_for(slice, format!("node {:?} does not support {feature} feature", node.metadata.name))
    };
    for (device, placement) in placements {
        let rejection = match placement {
            Placement::Node(name) => match NODES.get::<Node>(review.request, name)? {
                Some(node) => node.lacks(feature).then(|| unsupported(&node)),
                None => Some(review.forbidden_for(slice, format!("node {name:?} not found for device {device:?}"))),
            },
            Placement::Selected(selector) => first_selected(selector, &lacking)?.map(unsupported),
            Placement::Everywhere => lacking.first().map(unsupported),
        };
        rejection.map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// The nodes that can use a device. Validation has required exactly one of these.
enum Placement<'a> {
    Node(&'a str),
    Selected(&'a NodeSelector),
    Everywhere,
}

impl<'a> Placement<'a> {
    fn of(device: &'a Device, spec: &'a ResourceSliceSpec) -> Self {
        let selector = device.node_selector().present().or(spec.node_selector().present());
        let name = device.node_name().or(spec.node_name()).filter(|name| !name.is_empty());
        match (name, selector) {
            (Some(name), _) => Placement::Node(name),
            (None, Some(selector)) => Placement::Selected(selector),
            (None, None) => Placement::Everywhere,
        }
    }
}

/// Upstream: `nodeaffinity.NodeSelector`.
fn first_selected<'n>(selector: &NodeSelector, nodes: &'n [Node]) -> Result<Option<&'n Node>, ApiError> {
    for term in selector.node_selector_terms() {
        // An empty term selects nothing.
        if term.match_expressions().is_empty() && term.match_fields().is_empty() {
            continue;
        }

        let labels = term.match_expressions().iter().map(label_requirement).collect::<Result<_, _>>();
        let labels =
            labels.map_err(|problem| ApiError::bad_request(format!("failed to create node selector: {problem}")))?;
        let labels = Selector::from_requirements(labels);

        // The name is the only field that validation allows, with the operator `In` or `NotIn`.
        let has_fields = |node: &Node| {
            let mut fields = term.match_fields().iter();
            fields.all(|field| field.values().contains(node.metadata.name.as_str()) == (field.operator() == "In"))
        };
        if let Some(node) = nodes
            .iter()
            .find(|node| labels.matches(&node.metadata.labels) && has_fields(node))
        {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

fn label_requirement(expression: &NodeSelectorRequirement) -> Result<Requirement, String> {
    let operator = match expression.operator() {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        other => return Err(format!("{other:?} is not an operator")),
    };
    Requirement::new(expression.key(), operator, expression.values().iter().map(str::to_owned).collect())
}
