//! Converts the legacy AppArmor annotations of a new pod to fields. Warnings are computed first, because the conversion
//! hides which form the client used.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::value::Name;

use crate::path::Path;
use crate::pod_template::{APP_ARMOR_ANNOTATION, app_armor_profile, warnings};
use crate::pod_template::{all_containers, container_list_mut};

/// A container whose profile is set only by an annotation.
struct AnnotatedContainer {
    list: Name,
    index: usize,
    annotation: String,
    /// The equivalent field value, or `None` if the annotation is invalid.
    profile: Option<Value>,
}

/// Returns the warnings for a pod before `prepare_create` runs.
pub fn early_warnings(pod: &Pod) -> Vec<String> {
    let path = Path::new("metadata.annotations");
    annotated_containers(pod)
        .iter()
        .map(|container| warnings::app_armor_annotation_warning(&path, &container.annotation))
        .collect()
}

/// Copies the annotations to fields. Upstream: `applyAppArmorVersionSkew`.
pub fn copy_annotations_to_fields(pod: &mut Pod) {
    for AnnotatedContainer { list, index, profile, .. } in annotated_containers(pod) {
        if let Some(profile) = profile
            && let Some(container) = container_list_mut(pod.spec_mut().or_insert(), list).nth(index)
        {
            container
                .security_context_mut()
                .or_insert()
                .app_armor_profile_mut()
                .set(profile);
        }
    }
}

fn annotated_containers(pod: &Pod) -> Vec<AnnotatedContainer> {
    let spec = pod.spec();
    let any = pod
        .metadata()
        .annotations()
        .keys()
        .any(|key| key.starts_with(APP_ARMOR_ANNOTATION));
    if !any || spec.os().name() == "windows" {
        return Vec::new();
    }

    let pod_profile = spec.security_context().app_armor_profile();
    let mut all = Vec::new();
    for (list, index, container) in all_containers(spec) {
        let annotation = format!("{APP_ARMOR_ANNOTATION}{}", container.name());
        let Some(given) = pod.metadata().annotations().get(&annotation) else {
            continue;
        };

        let profile = app_armor_profile(given);
        let has_field = container.security_context().app_armor_profile().is_object();
        if !has_field && profile.as_ref() != Some(&**pod_profile) {
            all.push(AnnotatedContainer { list, index, annotation, profile });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn an_annotation_becomes_a_field_with_a_warning() {
        let pod = |annotation: &str, pod_profile: Value, container_profile: Value, os: &str| {
            let annotations = json!({"container.apparmor.security.beta.kubernetes.io/c": annotation});
            let containers = json!([{"name": "c", "securityContext": {"appArmorProfile": container_profile}}]);
            let context = json!({"appArmorProfile": pod_profile});
            let spec = json!({"containers": containers, "securityContext": context, "os": {"name": os}});
            json!({"metadata": {"annotations": annotations}, "spec": spec})
        };

        let unconfined = json!({"type": "Unconfined"});
        let local = json!({"type": "Localhost", "localhostProfile": "a"});
        let none = Value::Null;

        for (annotation, pod_profile, container_profile, os, field, warned) in [
            ("unconfined", &none, &none, "linux", &unconfined, true),
            ("localhost/a", &unconfined, &none, "linux", &local, true),
            // The pod-level profile already covers the container.
            ("unconfined", &unconfined, &none, "linux", &none, false),
            ("unconfined", &none, &unconfined, "linux", &unconfined, false),
            // An invalid profile stays an annotation, which validation rejects.
            ("bogus", &none, &none, "linux", &none, true),
            ("localhost/ a", &none, &none, "linux", &none, true),
            ("unconfined", &none, &none, "windows", &none, false),
        ] {
            let mut pod = pod(annotation, pod_profile.clone(), container_profile.clone(), os);
            assert_eq!(
                !early_warnings(Pod::of(&pod)).is_empty(),
                warned,
                "{annotation} {pod_profile} {container_profile} {os}"
            );

            copy_annotations_to_fields(Pod::of_mut(&mut pod));
            let actual = &pod["spec"]["containers"][0]["securityContext"]["appArmorProfile"];
            assert_eq!(actual, field, "{annotation} {pod_profile} {container_profile} {os}");
        }
    }
}
