//! The AlwaysPullImages plugin forces `imagePullPolicy: Always`, so that one tenant cannot use another tenant's private
//! images from a node's cache.

use std::collections::HashSet;

use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use kuorum_schema::Value;

use super::{AdmissionFuture, Operation, Plugin, Review, aggregate, reject};

pub struct AlwaysPullImages;

const ALWAYS: &str = "Always";
const CONTAINER_FIELDS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

impl Plugin for AlwaysPullImages {
    fn name(&self) -> &'static str {
        "AlwaysPullImages"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let pod = object?;
        if applies_to(review) && has_new_images(pod, old) {
            force_pull_policy(json::existing(pod, "spec")?);
        }
        None
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let pod = object?;
        if !applies_to(review) || !has_new_images(pod, old) {
            return None;
        }
        let errors = validate_pull_policies(json::get(pod, "spec"));
        (!errors.is_empty()).then(|| reject(review.forbidden(aggregate(&errors))))
    }
}

/// Whether the request writes a pod or its ephemeral containers.
fn applies_to(review: &Review<'_>) -> bool {
    matches!(review.operation, Operation::Create | Operation::Update)
        && review.is_kind("", "Pod")
        && matches!(review.subresource, "" | "ephemeralcontainers")
}

/// Whether the pod uses an image that `old` did not. Other updates are exempt, so that pods created before the plugin
/// was enabled stay writable.
fn has_new_images(pod: &Value, old: Option<&Value>) -> bool {
    fn images(pod: &Value) -> impl Iterator<Item = &str> {
        let spec = json::get(pod, "spec");
        CONTAINER_FIELDS.into_iter().flat_map(move |list| json::items(spec, list)).map(|c| json::text(c, "image"))
    }
    let Some(old) = old else { return true };
    let known: HashSet<&str> = images(old).collect();
    images(pod).any(|image| !known.contains(image))
}

fn force_pull_policy(spec: &mut Value) {
    for list in CONTAINER_FIELDS {
        for container in json::items_mut(spec, list) {
            json::set(container, "imagePullPolicy", ALWAYS);
        }
    }
    for volume in json::items_mut(spec, "volumes") {
        if let Some(image) = json::existing(volume, "image") {
            json::set(image, "pullPolicy", ALWAYS);
        }
    }
}

fn validate_pull_policies(spec: &Value) -> Vec<String> {
    let error = |path: String, policy: &Value| {
        (policy != ALWAYS).then(|| FieldError::not_supported(path, policy, &[ALWAYS]).full_message())
    };
    let containers = CONTAINER_FIELDS.into_iter().flat_map(|list| {
        let each = json::items(spec, list).iter().enumerate();
        each.filter_map(move |(index, c)| {
            error(format!("spec.{list}[{index}].imagePullPolicy"), json::get(c, "imagePullPolicy"))
        })
    });
    let volumes = json::items(spec, "volumes").iter().enumerate().filter_map(|(index, volume)| {
        let image = json::get(volume, "image");
        image
            .is_object()
            .then(|| error(format!("spec.volumes[{index}].image.pullPolicy"), json::get(image, "pullPolicy")))?
    });
    containers.chain(volumes).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn sets_the_policy_on_all_containers_and_image_volumes() {
        let mut spec = json!({
            "initContainers": [{"name": "i", "imagePullPolicy": "Never"}],
            "containers": [{"name": "c", "imagePullPolicy": "IfNotPresent"}],
            "ephemeralContainers": [{"name": "e"}],
            "volumes": [{"name": "v", "image": {"reference": "r"}}, {"name": "w", "emptyDir": {}}],
        });
        assert_eq!(
            validate_pull_policies(&spec)[1],
            "spec.containers[0].imagePullPolicy: Unsupported value: \"IfNotPresent\": supported values: \"Always\""
        );
        assert_eq!(validate_pull_policies(&spec).len(), 4);
        force_pull_policy(&mut spec);
        assert!(validate_pull_policies(&spec).is_empty(), "{spec}");
        assert_eq!(spec["volumes"][1], json!({"name": "w", "emptyDir": {}}));
    }

    #[test]
    fn updates_without_new_images_are_exempt() {
        let pod = |containers: &[&str], ephemeral: &[&str]| {
            let list = |images: &[&str]| images.iter().map(|image| json!({"image": image})).collect::<Vec<_>>();
            json!({"spec": {"containers": list(containers), "ephemeralContainers": list(ephemeral)}})
        };
        let old = pod(&["a"], &[]);
        assert!(has_new_images(&old, None));
        assert!(!has_new_images(&old, Some(&old)));
        assert!(has_new_images(&pod(&["b"], &[]), Some(&old)));
        assert!(has_new_images(&pod(&["a"], &["c"]), Some(&old)));
    }
}
