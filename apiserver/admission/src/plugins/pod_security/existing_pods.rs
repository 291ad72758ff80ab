//! Checks the existing pods of a namespace whose enforce level changes, within limits that hold for any number of them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::index::controller_uid;
use kuorum_cache::{Object, SnapshotCursor};
use kuorum_schema::features::Release;

use super::policy::{LevelVersion, Pod, evaluate};

/// Upstream's limits on the number of pods evaluated, and on the time spent.
const PODS_MAX: usize = 3000;
const TIMEOUT: Duration = Duration::from_secs(1);

/// The pods to evaluate.
struct Sample {
    pods: Vec<Arc<Object>>,
    /// The number of all pods, without those that are known to be exempt.
    total: usize,
}

/// Returns warnings about the pods that violate `enforce`, grouping those with the same violations. Upstream:
/// `EvaluatePodsInNamespace`.
pub async fn warnings(
    pods: SnapshotCursor,
    namespace: &str,
    enforce: LevelVersion,
    release: Release,
    exempt_classes: &[String],
) -> Vec<String> {
    let started = Instant::now();
    let Sample { pods, total } = sample(pods, exempt_classes, PODS_MAX, started + TIMEOUT / 2).await;

    let mut checked = 0;
    let mut violations: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for pod in &pods {
        let result = evaluate(enforce, release, &Pod::of(&pod.value()));
        if !result.is_allowed() {
            let name = pod.name();
            let (first, count) = violations.entry(result.reasons()).or_insert_with(|| (name.to_owned(), 0));
            if name < first.as_str() {
                *first = name.to_owned();
            }
            *count += 1;
        }

        checked += 1;
        if started.elapsed() >= TIMEOUT {
            break;
        }
        checkpoint().await;
    }

    let mut warnings = Vec::new();
    if checked < total {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {checked} of {total} existing pods"
        ));
    }

    if !violations.is_empty() {
        warnings.push(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level {:?}",
            enforce.to_string()
        ));
    }

    let mut lines: Vec<String> = violations
        .into_iter()
        .map(|(reasons, (first, count))| match count {
            1 => format!("{first}: {reasons}"),
            2 => format!("{first} (and 1 other pod): {reasons}"),
            _ => format!("{first} (and {} other pods): {reasons}", count - 1),
        })
        .collect();
    lines.sort_unstable();
    warnings.append(&mut lines);
    warnings
}

/// Chooses one pod per controller first, so that the replicas of one workload cannot use up the limits.
async fn sample(mut all: SnapshotCursor, exempt_classes: &[String], pods_max: usize, deadline: Instant) -> Sample {
    let mut total = all.remaining();
    let mut controllers = HashSet::new();
    let mut pods = Vec::new();
    let mut replicas = Vec::new();

    while let Some(pod) = all.next_object() {
        if is_exempt(pod, exempt_classes) {
            total -= 1;
        } else if pods.len() < pods_max {
            let is_replica = controller_uid(pod).is_some_and(|uid| !controllers.insert(uid));
            if !is_replica {
                pods.push(pod.clone());
            } else if replicas.len() < pods_max {
                replicas.push(pod.clone());
            }
        }

        let is_decided = pods.len() == pods_max && exempt_classes.is_empty();
        if is_decided || Instant::now() >= deadline {
            break;
        }
        checkpoint().await;
    }

    pods.append(&mut replicas);
    pods.truncate(pods_max);
    Sample { pods, total }
}

fn is_exempt(pod: &Object, classes: &[String]) -> bool {
    if classes.is_empty() {
        return false;
    }

    let pod = pod.value();
    let class = Pod::of(&pod).spec.runtime_class_name().unwrap_or_default();
    classes.iter().any(|exempt| exempt == class)
}

#[cfg(test)]
mod tests {
    use kuorum_cache::Namespaces;
    use kuorum_cache_testing::LoneResource;
    use kuorum_schema::json;

    use super::*;

    #[tokio::test]
    async fn a_sample_prefers_other_controllers_to_replicas_and_keeps_to_its_limits() {
        let pods = LoneResource::namespaced();
        let later = Instant::now() + Duration::from_secs(3600);
        for (name, owner, class) in [("a", "x", ""), ("b", "x", ""), ("c", "x", ""), ("d", "y", ""), ("e", "z", "vm")] {
            let owners = json!([{"uid": name}, {"uid": owner, "controller": true}]);
            let pod =
                format!(r#"{{"metadata":{{"ownerReferences":{owners}}},"spec":{{"runtimeClassName":"{class}"}}}}"#);
            pods.put_json("n", name, &pod).await;
        }

        let vm = &["vm".to_owned()][..];
        for (exempt, pods_max, deadline, names, total) in [
            (&[][..], 9, later, "adebc", 5),
            (&[], 2, later, "ad", 5),
            (vm, 3, later, "adb", 4),
            (vm, 1, later, "a", 4),
            (vm, 9, Instant::now(), "a", 5),
        ] {
            let all = pods.view().unwrap().snapshot().cursor(Namespaces::Only("n"), "");
            let sample = sample(all, exempt, pods_max, deadline).await;
            assert_eq!(String::from_iter(sample.pods.iter().map(|pod| pod.name())), names);
            assert_eq!(sample.total, total, "{names}");
        }
    }
}
