//! The AlwaysPullImages plugin forces `imagePullPolicy: Always`, so that one tenant cannot use another tenant's private
//! images from a node's cache.

use std::collections::HashSet;

use kuorum_kinds::field::FieldError;
use kuorum_kinds::pod_template::{CONTAINER_LISTS, all_containers, container_list, container_list_mut};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, ImageVolumeSource, Pod, PodSpec};

use crate::{AdmissionFuture, Operation, Plugin, Review, aggregate, reject};

pub struct AlwaysPullImages;

const ALWAYS: &str = "Always";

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
        let pod = Pod::of_mut(object?);
        if applies_to(review) && has_new_images(pod, old.map(Pod::of)) {
            force_pull_policy(pod.spec_mut().existing()?);
        }
        None
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let pod = Pod::of(object?);
        if !applies_to(review) || !has_new_images(pod, old.map(Pod::of)) {
            return None;
        }
        let errors = validate_pull_policies(pod.spec());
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
fn has_new_images(pod: &Pod, old: Option<&Pod>) -> bool {
    let Some(old) = old else { return true };
    let known: HashSet<&str> = all_containers(old.spec()).map(|(_, _, container)| container.image()).collect();
    all_containers(pod.spec()).any(|(_, _, container)| !known.contains(container.image()))
}

fn force_pull_policy(spec: &mut PodSpec) {
    for list in CONTAINER_LISTS {
        for container in container_list_mut(spec, list) {
            container.image_pull_policy_mut().set(ALWAYS);
        }
    }

    for volume in spec.volumes_mut().items() {
        if let Some(image) = volume.image_mut().existing() {
            image.pull_policy_mut().set(ALWAYS);
        }
    }
}

fn validate_pull_policies(spec: &PodSpec) -> Vec<String> {
    let error = |path: String, policy: &Value| {
        (policy != ALWAYS).then(|| FieldError::not_supported(path, policy, &[ALWAYS]).full_message())
    };
    let containers = CONTAINER_LISTS.into_iter().flat_map(|list| {
        container_list(spec, list)
            .iter()
            .enumerate()
            .filter_map(move |(index, container)| {
                error(format!("spec.{list}[{index}].imagePullPolicy"), &container[Container::IMAGE_PULL_POLICY])
            })
    });

    let volumes = spec.volumes().iter().enumerate().filter_map(|(index, volume)| {
        let policy = &volume.image().present()?[ImageVolumeSource::PULL_POLICY];
        error(format!("spec.volumes[{index}].image.pullPolicy"), policy)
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
            validate_pull_policies(PodSpec::of(&spec))[1],
            "spec.containers[0].imagePullPolicy: Unsupported value: \"IfNotPresent\": supported values: \"Always\""
        );
        assert_eq!(validate_pull_policies(PodSpec::of(&spec)).len(), 4);

        force_pull_policy(PodSpec::of_mut(&mut spec));
        assert!(validate_pull_policies(PodSpec::of(&spec)).is_empty(), "{spec}");
        assert_eq!(spec["volumes"][1], json!({"name": "w", "emptyDir": {}}));
    }

    #[test]
    fn updates_without_new_images_are_exempt() {
        let pod = |containers: &[&str], ephemeral: &[&str]| {
            let list = |images: &[&str]| images.iter().map(|image| json!({"image": image})).collect::<Vec<_>>();
            json!({"spec": {"containers": list(containers), "ephemeralContainers": list(ephemeral)}})
        };
        let old = pod(&["a"], &[]);
        assert!(has_new_images(Pod::of(&old), None));
        assert!(!has_new_images(Pod::of(&old), Some(Pod::of(&old))));
        assert!(has_new_images(Pod::of(&pod(&["b"], &[])), Some(Pod::of(&old))));
        assert!(has_new_images(Pod::of(&pod(&["a"], &["c"])), Some(Pod::of(&old))));
    }
}
