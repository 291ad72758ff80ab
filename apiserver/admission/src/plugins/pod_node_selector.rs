//! The PodNodeSelector plugin applies and enforces a node selector per namespace, with a cluster-wide default.

use std::collections::BTreeMap;

use kuorum_apiserver_http::status::ApiError;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Pod;
use serde::Deserialize;

use crate::lister::{Lister, PartialObject, check_with_namespace};
use crate::{AdmissionFuture, Plugin, Review, reject, settings};

/// Node selectors by namespace. The key `clusterDefaultNodeSelector` applies to namespaces without their own selector.
pub struct PodNodeSelector(BTreeMap<String, String>);

const NAMESPACES: Lister = Lister("", "v1", "namespaces");
const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
const CLUSTER_DEFAULT: &str = "clusterDefaultNodeSelector";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    pod_node_selector_plugin_config: BTreeMap<String, String>,
}

/// Labels that a node must have.
type Labels = BTreeMap<String, String>;

impl PodNodeSelector {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let Some(settings) = settings else {
            return Ok(PodNodeSelector(BTreeMap::new()));
        };
        let settings: Configuration = settings::decode_unversioned(settings.clone())?;
        Ok(PodNodeSelector(settings.pod_node_selector_plugin_config))
    }

    /// Returns the node selector of the request's namespace.
    fn namespace_selector(&self, review: &Review<'_>) -> Result<Labels, ApiError> {
        let namespace = NAMESPACES.get::<PartialObject>(review.request, review.namespace)?;
        let namespace = namespace.ok_or_else(|| ApiError::not_found("", "namespaces", review.namespace))?;
        let selector = namespace
            .metadata
            .annotations
            .get(ANNOTATION)
            .or_else(|| self.0.get(CLUSTER_DEFAULT));
        parse(selector.map_or("", String::as_str)).map_err(ApiError::plain_500)
    }
}

impl Plugin for PodNodeSelector {
    fn name(&self) -> &'static str {
        "PodNodeSelector"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates("", "Pod") {
            return None;
        }

        let pod = Pod::of_mut(object?);
        let review: &'a Review<'_> = review;
        check_with_namespace(review, move || {
            let selected = self.namespace_selector(review)?;
            check_conflict(pod, &selected).map_err(|reason| review.forbidden_for(pod, reason))?;
            for (key, value) in selected {
                pod.spec_mut().or_insert().node_selector_mut().insert(key, value);
            }
            Ok(())
        })
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates("", "Pod") {
            return None;
        }

        let pod = Pod::of(object?);
        let result = self.namespace_selector(review).and_then(|selected| {
            check_conflict(pod, &selected).map_err(|reason| review.forbidden(reason))?;
            let allowed = self.0.get(review.namespace).map_or("", String::as_str);
            let allowed = parse(allowed).map_err(ApiError::plain_500)?;
            check_allowed(pod, &allowed).map_err(|reason| review.forbidden(reason))
        });
        result.err().map(reject)
    }
}

fn check_conflict(pod: &Pod, selected: &Labels) -> Result<(), &'static str> {
    let conflicts = |(key, value): (&str, &str)| selected.get(key).is_some_and(|expected| value != expected.as_str());
    if pod.spec().node_selector().iter().any(conflicts) {
        return Err("pod node label selector conflicts with its namespace node label selector");
    }
    Ok(())
}

/// Checks the pod's node selector against the allow list. An empty list allows everything.
fn check_allowed(pod: &Pod, allowed: &Labels) -> Result<(), &'static str> {
    let is_allowed = |(key, value): (&str, &str)| allowed.get(key).is_some_and(|expected| value == expected.as_str());
    if allowed.is_empty() || pod.spec().node_selector().iter().all(is_allowed) {
        return Ok(());
    }
    Err("pod node label selector labels conflict with its namespace whitelist")
}

/// Parses a selector of the form `a=b,c=d`.
fn parse(selector: &str) -> Result<Labels, String> {
    let mut labels = Labels::new();
    if selector.is_empty() {
        return Ok(labels);
    }

    for label in selector.split(',') {
        match label.split('=').collect::<Vec<_>>().as_slice() {
            [key, value] => labels.insert(key.trim().to_owned(), value.trim().to_owned()),
            parts => return Err(format!("invalid selector: [{}]", parts.join(" "))),
        };
    }
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    #[test]
    fn selectors_are_parsed_into_labels() {
        assert_eq!(parse(""), Ok(Labels::new()));
        let two = [("a".to_owned(), "b".to_owned()), ("c".to_owned(), String::new())];
        assert_eq!(parse("a = b,c="), Ok(two.into()));
        for bad in ["a", "a=b=c", "a=b,"] {
            assert!(parse(bad).unwrap_err().starts_with("invalid selector"), "{bad}");
        }
    }

    #[test]
    fn pod_selectors_may_extend_but_not_conflict() {
        let pod = |selector: Value| json!({"spec": {"nodeSelector": selector}});
        let selected = parse("zone=a").unwrap();
        assert!(check_conflict(Pod::of(&pod(json!({"disk": "ssd", "zone": "a"}))), &selected).is_ok());

        let error = check_conflict(Pod::of(&pod(json!({"zone": "b"}))), &selected).unwrap_err();
        assert!(error.contains("conflicts with its namespace node label selector"), "{error}");
        assert!(check_allowed(Pod::of(&pod(json!({"disk": "ssd"}))), &Labels::new()).is_ok());
        assert!(check_allowed(Pod::of(&pod(json!({"zone": "a"}))), &selected).is_ok());

        let error = check_allowed(Pod::of(&pod(json!({"zone": "a", "disk": "ssd"}))), &selected).unwrap_err();
        assert!(error.contains("conflict with its namespace whitelist"), "{error}");
    }

    #[test]
    fn configuration_is_keyed_by_namespace() {
        let settings = json!({"podNodeSelectorPluginConfig": {"clusterDefaultNodeSelector": "a=b", "ns": "c=d"}});
        assert_eq!(PodNodeSelector::new(Some(&settings)).unwrap().0["ns"], "c=d");

        let error = PodNodeSelector::new(Some(&json!({"podNodeSelectorPluginConfig": 1})))
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains("invalid type"), "{error}");
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: a=b}";
        assert_fields_have_effects(&shape::<Configuration>(), &[example], |settings| {
            let plugin = PodNodeSelector::new(Some(settings)).ok()?;
            Some(format!("{:?}", plugin.0))
        });
    }
}
