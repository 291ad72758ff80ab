//! The LimitRanger plugin applies the defaults of a namespace's LimitRanges to containers, and enforces their bounds on
//! pods, containers and PersistentVolumeClaims.

use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::objects::fence;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_kinds::pod_template::container_list_mut;
use kuorum_kinds::pod_template::containers_by_name;
use kuorum_platform::ttl_cache::TtlCache;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, LimitRange, LimitRangeItem, PersistentVolumeClaim, Pod, PodSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::Name;

use crate::lister::{Lister, check_with_fresh_retry};
use crate::resource_list::{self, LIMITS, REQUESTS, ResourceList};
use crate::{AdmissionFuture, Operation, Plugin, Review, aggregate};

pub struct LimitRanger {
    /// The namespaces that a fence has recently shown to have no LimitRange.
    unlimited: TtlCache<String, ()>,
}

const LIMIT_RANGES: Lister = Lister("", "v1", "limitranges");
/// The pod annotation that lists the defaulted values.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";
/// The largest value that can be expressed in milli-units without overflow.
const MILLI_VALUE_MAX: i64 = i64::MAX / 1000;

/// As long as upstream remembers a live lookup, and for as many namespaces.
const UNLIMITED_TTL: Duration = Duration::from_secs(30);
const UNLIMITED_NAMESPACES_MAX: usize = 10_000;

impl LimitRanger {
    pub fn new() -> Self {
        LimitRanger { unlimited: TtlCache::new(UNLIMITED_NAMESPACES_MAX) }
    }

    /// Returns the namespace's LimitRanges. Its first one may not have reached the cache, so a fence confirms that there
    /// is none. Upstream: `GetLimitRanges`.
    async fn limit_ranges(&self, review: &Review<'_>) -> Result<Vec<Value>, ApiError> {
        let cached = LIMIT_RANGES.list_in(review.request, review.namespace)?;
        if !cached.is_empty() || self.unlimited.get(review.namespace).is_some() {
            return Ok(cached);
        }

        Box::pin(fence(review.request.app, review.request.deadline)).await?;
        let current = LIMIT_RANGES.list_in(review.request, review.namespace)?;
        if current.is_empty() {
            self.unlimited.put(review.namespace.to_owned(), (), UNLIMITED_TTL);
        }
        Ok(current)
    }
}

impl Plugin for LimitRanger {
    fn name(&self) -> &'static str {
        "LimitRanger"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !is_limited(review, old) {
            return None;
        }

        let object = object?;
        let review: &'a Review<'_> = review;
        Some(Box::pin(async move {
            // A claim has no defaults, but its validation relies on this lookup too.
            let ranges = self.limit_ranges(review).await?;
            if ranges.is_empty() || !review.is_kind("", "Pod") {
                return Ok(());
            }

            let pod = Pod::of_mut(object);
            ranges.iter().for_each(|range| set_defaults(pod, LimitRange::of(range)));
            if let Some(old) = old.filter(|_| review.request.app.features().has(Change::LIMIT_RANGE_RATCHET)) {
                restore_annotation(review, pod, Pod::of(old));
            }
            // Pod-level requests follow from those of the containers. kube-apiserver sets them on reading.
            if pod.spec().resources().is_object() {
                review.kind.default(pod);
            }
            Ok(())
        }))
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !is_limited(review, old) {
            return None;
        }

        let object = object?;
        let is_pod = review.is_kind("", "Pod");
        let old = old.filter(|_| review.request.app.features().has(Change::LIMIT_RANGE_RATCHET));
        check_with_fresh_retry(review.request, move || {
            for range in LIMIT_RANGES.list_in::<Value>(review.request, review.namespace)? {
                let errors = if is_pod {
                    validate_pod(Pod::of(object), old.map(Pod::of), LimitRange::of(&range))
                } else {
                    validate_claim(
                        PersistentVolumeClaim::of(object),
                        old.map(PersistentVolumeClaim::of),
                        LimitRange::of(&range),
                    )
                };
                if !errors.is_empty() {
                    return Err(review.forbidden(aggregate(&errors)));
                }
            }
            Ok(())
        })
    }
}

/// Whether limits apply: to pod creates and resizes, and to PVC creates and updates. Terminating objects are exempt.
fn is_limited(review: &Review<'_>, old: Option<&Value>) -> bool {
    if old.is_some_and(|old| object_meta(old).deletion_timestamp().is_some()) {
        return false;
    }
    let resizes = review.operation == Operation::Update && review.subresource == "resize";
    review.creates("", "Pod")
        || (review.is_kind("", "Pod") && resizes)
        || review.is_operation_on(&[Operation::Create, Operation::Update], "", "PersistentVolumeClaim")
}

/// The limits of one type (`Container`, `Pod`, `PersistentVolumeClaim`) in a LimitRange.
fn limits<'a>(range: &'a LimitRange, kind: &'a str) -> impl Iterator<Item = &'a LimitRangeItem> {
    range.spec().limits().iter().filter(move |limit| limit.r#type() == kind)
}

/// Applies the range's default requests and limits to the containers and records them in an annotation. Upstream:
/// `mergePodResourceRequirements`.
fn set_defaults(pod: &mut Pod, range: &LimitRange) {
    let mut requests = ResourceList::new();
    let mut default_limits = ResourceList::new();
    for limit in limits(range, "Container") {
        requests.extend(resource_list::parse(limit.default_request().raw()));
        default_limits.extend(resource_list::parse(limit.default().raw()));
    }
    if requests.is_empty() && default_limits.is_empty() {
        return;
    }

    let mut notes = Vec::new();
    let Some(spec) = pod.spec_mut().existing() else { return };
    for (list, container_type) in [(PodSpec::CONTAINERS, "container"), (PodSpec::INIT_CONTAINERS, "init container")] {
        for container in container_list_mut(spec, list) {
            let name = container.name().to_owned();
            let resources = container.resources_mut().or_insert();
            // Limits are defaulted first but listed last in the annotation.
            let limits = fill_missing(resources, LIMITS, &default_limits);
            for (set, kind) in [(fill_missing(resources, REQUESTS, &requests), "request"), (limits, "limit")] {
                if !set.is_empty() {
                    notes.push(format!("{} {kind} for {container_type} {name}", set.join(", ")));
                }
            }
        }
    }

    if notes.is_empty() {
        return;
    }
    object_meta_mut(pod)
        .annotations_mut()
        .insert(ANNOTATION, format!("LimitRanger plugin set: {}", notes.join("; ")));
}

/// A resize cannot change annotations, so the audit log says what it has defaulted. Upstream: `preserveLimitAnnotation`.
fn restore_annotation(review: &Review<'_>, pod: &mut Pod, old: &Pod) {
    let stored = old.metadata().annotations().get(ANNOTATION);
    let Some(note) = pod
        .metadata()
        .annotations()
        .get(ANNOTATION)
        .filter(|note| Some(*note) != stored)
    else {
        return;
    };
    review.annotate("limitranger.admission.k8s.io/limit-ranger", note);
    let annotations = object_meta_mut(pod).annotations_mut();
    match stored {
        Some(stored) => annotations.insert(ANNOTATION, stored),
        None => drop(annotations.remove_key(ANNOTATION)),
    }
}

/// Adds the defaults that are missing from a resource list and returns their names.
fn fill_missing<'a>(resources: &mut Value, list: Name, defaults: &'a ResourceList) -> Vec<&'a str> {
    let mut missing = Vec::new();
    for (name, quantity) in defaults {
        if resources[list][name].is_null() {
            resources[list][name] = quantity.to_string().into();
            missing.push(name.as_str());
        }
    }
    missing
}

/// The requests and limits of a pod or container.
struct Sizes {
    requests: ResourceList,
    limits: ResourceList,
}

impl Sizes {
    fn of_container(container: &Container) -> Self {
        let [requests, limits] =
            [REQUESTS, LIMITS].map(|list| resource_list::parse(container.resources().member(list)));
        Sizes { requests, limits }
    }

    fn of_pod(pod: &Pod) -> Self {
        let [requests, limits] = [REQUESTS, LIMITS].map(|list| resource_list::pod_spec_total(pod.spec(), list));
        Sizes { requests, limits }
    }

    fn get(&self, name: &str) -> [Option<&Quantity>; 2] {
        [self.requests.get(name), self.limits.get(name)]
    }
}

/// Validates a pod and its containers against a LimitRange, except where they are as in `old`. Upstream:
/// `PodValidateLimitFunc`.
fn validate_pod(pod: &Pod, old: Option<&Pod>, range: &LimitRange) -> Vec<String> {
    let mut errors = Vec::new();
    for limit in range.spec().limits() {
        match limit.r#type() {
            "Container" => {
                let lists = [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS];
                let stored = old.map(|old| containers_by_name(old.spec(), &lists)).unwrap_or_default();
                for container in pod.spec().containers().iter().chain(pod.spec().init_containers()) {
                    let old = stored.get(container.name()).copied().map(Sizes::of_container);
                    validate_limit(limit, &Sizes::of_container(container), old, &mut errors);
                }
            }
            "Pod" => validate_limit(limit, &Sizes::of_pod(pod), old.map(Sizes::of_pod), &mut errors),
            _ => {}
        }
    }
    errors
}

fn validate_limit(limit: &LimitRangeItem, sizes: &Sizes, old: Option<Sizes>, errors: &mut Vec<String>) {
    type Constraint = fn(&str, &str, Quantity, Option<&Quantity>, Option<&Quantity>) -> Option<String>;
    let constraints: [(Name, Constraint); 3] = [
        (LimitRangeItem::MIN, min_constraint),
        (LimitRangeItem::MAX, max_constraint),
        (LimitRangeItem::MAX_LIMIT_REQUEST_RATIO, ratio_constraint),
    ];
    for (field, constraint) in constraints {
        for (name, bound) in resource_list::parse(limit.member(field)) {
            let current @ [request, maximum] = sizes.get(&name);
            if old.as_ref().is_none_or(|old| old.get(&name) != current) {
                errors.extend(constraint(limit.r#type(), &name, bound, request, maximum));
            }
        }
    }
}

/// Validates a PVC's request against both bounds, since a PVC has no limits. Upstream:
/// `PersistentVolumeClaimValidateLimitFunc`.
fn validate_claim(
    claim: &PersistentVolumeClaim,
    old: Option<&PersistentVolumeClaim>,
    range: &LimitRange,
) -> Vec<String> {
    const KIND: &str = "PersistentVolumeClaim";
    let requests = resource_list::parse(claim.spec().resources().requests().raw());
    let stored = old
        .map(|old| resource_list::parse(old.spec().resources().requests().raw()))
        .unwrap_or_default();
    let is_changed =
        |(name, _): &(String, Quantity)| stored.get(name).is_none_or(|stored| requests.get(name) != Some(stored));
    let mut errors = Vec::new();

    for limit in limits(range, KIND) {
        for (name, bound) in resource_list::parse(limit.min().raw()).into_iter().filter(is_changed) {
            errors.extend(min_constraint(KIND, &name, bound, requests.get(&name), None));
        }

        for (name, bound) in resource_list::parse(limit.max().raw()).into_iter().filter(is_changed) {
            let prefix = format!("maximum {name} usage per {KIND} is {bound}");
            match requests.get(&name) {
                None => errors.push(format!("{prefix}.  No request is specified")),
                Some(request) if *request > bound => {
                    errors.push(format!("{prefix}, but request is {request}"));
                }
                Some(_) => {}
            }
        }
    }
    errors
}

fn min_constraint(
    kind: &str,
    name: &str,
    bound: Quantity,
    request: Option<&Quantity>,
    limit: Option<&Quantity>,
) -> Option<String> {
    let prefix = format!("minimum {name} usage per {kind} is {bound}");
    match (request, limit) {
        (None, _) => Some(format!("{prefix}.  No request is specified")),
        (Some(request), _) if *request < bound => Some(format!("{prefix}, but request is {request}")),
        (_, Some(limit)) if *limit < bound => Some(format!("{prefix}, but limit is {limit}")),
        _ => None,
    }
}

fn max_constraint(
    kind: &str,
    name: &str,
    bound: Quantity,
    request: Option<&Quantity>,
    limit: Option<&Quantity>,
) -> Option<String> {
    let prefix = format!("maximum {name} usage per {kind} is {bound}");
    match (request, limit) {
        (_, None) => Some(format!("{prefix}.  No limit is specified")),
        (_, Some(limit)) if *limit > bound => Some(format!("{prefix}, but limit is {limit}")),
        (Some(request), _) if *request > bound => Some(format!("{prefix}, but request is {request}")),
        _ => None,
    }
}

fn ratio_constraint(
    kind: &str,
    name: &str,
    bound: Quantity,
    request: Option<&Quantity>,
    limit: Option<&Quantity>,
) -> Option<String> {
    let prefix = format!("{name} max limit to request ratio per {kind} is {bound}");
    let Some(request) = request.filter(|r| !r.is_zero()) else {
        return Some(format!("{prefix}, but no request is specified or request is 0"));
    };
    let Some(limit) = limit.filter(|l| !l.is_zero()) else {
        return Some(format!("{prefix}, but no limit is specified or limit is 0"));
    };

    let fits_milli = request.value().max(limit.value()) <= MILLI_VALUE_MAX;
    let number = |q: &Quantity| if fits_milli { q.milli_value() as f64 } else { q.value() as f64 };
    let observed = number(limit) / number(request);
    let (compared, max_ratio) = if bound.value() <= MILLI_VALUE_MAX {
        (observed * 1000.0, bound.milli_value() as f64)
    } else {
        (observed, bound.value() as f64)
    };
    (compared > max_ratio).then(|| format!("{prefix}, but provided ratio is {observed:.6}"))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn range(limits: Value) -> Value {
        json!({"spec": {"limits": limits}})
    }

    fn pod(resources: Value) -> Value {
        json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    #[test]
    fn defaults_are_applied_and_annotated() {
        let range = range(json!([
            {"type": "Container", "default": {"cpu": "500m", "memory": "1Gi"}, "defaultRequest": {"cpu": "200m"}},
            {"type": "Pod", "default": {"cpu": "9"}},
        ]));

        let mut bare = json!({"metadata": {}, "spec": {"containers": [{"name": "c"}], "initContainers": [{"name": "i", "resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}}]}});
        set_defaults(Pod::of_mut(&mut bare), LimitRange::of(&range));
        assert_eq!(
            bare["spec"]["containers"][0]["resources"],
            json!({"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "200m"}})
        );
        assert_eq!(bare["spec"]["initContainers"][0]["resources"]["limits"], json!({"cpu": "1", "memory": "1Gi"}));
        assert_eq!(
            bare["metadata"]["annotations"][ANNOTATION],
            "LimitRanger plugin set: cpu request for container c; cpu, memory limit for container c; memory limit for init container i"
        );

        let mut full = pod(json!({"limits": {"cpu": "1", "memory": "1"}, "requests": {"cpu": "1"}}));
        let before = full.clone();
        set_defaults(Pod::of_mut(&mut full), LimitRange::of(&range));
        assert_eq!(full, before);
    }

    #[test]
    fn container_bounds_are_enforced() {
        let bounds = json!({"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "4"}});
        let cases: [(Value, &[&str]); 8] = [
            (json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}), &[]),
            (
                json!({"requests": {"cpu": "50m"}, "limits": {"cpu": "200m"}}),
                &["minimum cpu usage per Container is 100m, but request is 50m"],
            ),
            (
                json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "50m"}}),
                &["minimum cpu usage per Container is 100m, but limit is 50m"],
            ),
            (
                json!({"requests": {"cpu": "1"}, "limits": {"cpu": "3"}}),
                &["maximum cpu usage per Container is 2, but limit is 3"],
            ),
            (
                json!({"requests": {"cpu": "3"}, "limits": {"cpu": "2"}}),
                &["maximum cpu usage per Container is 2, but request is 3"],
            ),
            (
                json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}}),
                &["cpu max limit to request ratio per Container is 4, but provided ratio is 10.000000"],
            ),
            (
                json!({"requests": {"cpu": "300m"}, "limits": {"cpu": "1250m"}}),
                &["cpu max limit to request ratio per Container is 4, but provided ratio is 4.166667"],
            ),
            (
                json!({}),
                &[
                    "minimum cpu usage per Container is 100m.  No request is specified",
                    "maximum cpu usage per Container is 2.  No limit is specified",
                    "cpu max limit to request ratio per Container is 4, but no request is specified or request is 0",
                ],
            ),
        ];

        for (resources, expected) in cases {
            assert_eq!(
                validate_pod(Pod::of(&pod(resources.clone())), None, LimitRange::of(&range(json!([bounds])))),
                expected,
                "{resources}"
            );
        }
    }

    #[test]
    fn a_pod_is_the_sum_of_its_containers() {
        let cpu = |quantity: &str| json!({"limits": {"cpu": quantity}});
        let range = range(json!([{"type": "Pod", "max": {"cpu": "3"}}]));
        let two = json!({"spec": {"containers": [{"resources": cpu("2")}, {"resources": cpu("2")}]}});
        assert_eq!(
            validate_pod(Pod::of(&two), None, LimitRange::of(&range)),
            ["maximum cpu usage per Pod is 3, but limit is 4"]
        );

        let with_init_container =
            json!({"spec": {"containers": [{"resources": cpu("2")}], "initContainers": [{"resources": cpu("2")}]}});
        assert!(validate_pod(Pod::of(&with_init_container), None, LimitRange::of(&range)).is_empty());

        let pod_level = json!({"spec": {"resources": cpu("4"), "containers": [{"resources": cpu("1")}]}});
        assert_eq!(
            validate_pod(Pod::of(&pod_level), None, LimitRange::of(&range)),
            ["maximum cpu usage per Pod is 3, but limit is 4"]
        );
    }

    #[test]
    fn claims_are_bounded_by_their_request() {
        let range =
            range(json!([{"type": "PersistentVolumeClaim", "min": {"storage": "1Gi"}, "max": {"storage": "5Gi"}}]));
        let claim = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
        assert!(validate_claim(PersistentVolumeClaim::of(&claim("2Gi")), None, LimitRange::of(&range)).is_empty());
        assert_eq!(
            validate_claim(PersistentVolumeClaim::of(&claim("1Mi")), None, LimitRange::of(&range)),
            ["minimum storage usage per PersistentVolumeClaim is 1Gi, but request is 1Mi"]
        );
        assert_eq!(
            validate_claim(PersistentVolumeClaim::of(&claim("6Gi")), None, LimitRange::of(&range)),
            ["maximum storage usage per PersistentVolumeClaim is 5Gi, but request is 6Gi"]
        );
    }
}
