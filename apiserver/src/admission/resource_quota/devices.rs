//! Devices under their extended resource names. A pod can request a device as `example.com/gpu` or as
//! `deviceclass.resource.kubernetes.io/<class>`, so a quota on one of these names also counts ResourceClaims of that class.

use std::collections::BTreeMap;

use kuorum_cache::Resource;
use kuorum_kinds::value as json;
use serde_json::Value;

use crate::admission::amounts::Amounts;
use crate::app::App;
use crate::objects::store_error;
use crate::status::ApiError;

/// The suffix of the quota resource that counts the devices of a class.
pub const PER_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// The prefix of the extended resource name that every DeviceClass has implicitly.
pub const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// Marks the claim that the scheduler creates for the extended resources of a pod.
const FOR_POD_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// The objects that the usage of a ResourceClaim depends on. The default has none.
#[derive(Default)]
pub struct Devices {
    /// The `extendedResourceName` of each DeviceClass that has one; else empty.
    classes: BTreeMap<String, String>,
    pods_and_claims: Option<(Resource, Resource)>,
}

impl Devices {
    pub fn cached(app: &App) -> Result<Self, ApiError> {
        let resource = |group, plural| app.resource_named(group, "v1", plural).map(|(_, resource)| resource);
        let classes = resource("resource.k8s.io", "deviceclasses")?;
        classes.check_all_readable("").map_err(store_error)?;
        let snapshot = classes.snapshot();
        let names = snapshot
            .iter()
            .map(|class| (class.name().to_owned(), json::text(&class.value(), "spec.extendedResourceName").to_owned()));
        let pods_and_claims = Some((resource("", "pods")?, resource("resource.k8s.io", "resourceclaims")?));
        Ok(Devices { classes: names.collect(), pods_and_claims })
    }

    /// Whether a quota resource is `requests.` and an extended resource name of an existing DeviceClass.
    pub fn is_extended_request(&self, resource: &str) -> bool {
        resource.strip_prefix("requests.").is_some_and(|name| match name.strip_prefix(IMPLICIT_PREFIX) {
            Some(class) => self.classes.contains_key(class),
            None => self.classes.values().any(|explicit| explicit == name),
        })
    }

    /// The devices in `usage` under their extended resource names.
    pub fn as_extended_requests(&self, usage: &Amounts) -> Amounts {
        let mut requests = Amounts::new();
        for (class, count) in usage.iter().filter_map(|(name, count)| Some((name.strip_suffix(PER_CLASS)?, *count))) {
            let explicit = self.classes.get(class).filter(|name| !name.is_empty());
            for name in [format!("{IMPLICIT_PREFIX}{class}")].iter().chain(explicit) {
                requests.entry(format!("requests.{name}")).and_modify(|sum| *sum = *sum + count).or_insert(count);
            }
        }
        requests
    }

    /// The pod whose own requests already pay for this claim (upstream's `getVerifiedPodUsage`). A pod pays for one claim
    /// only: the one that its status names or, before that is set, its oldest.
    pub fn paying_pod(&self, claim: &Value) -> Option<Value> {
        let ((pods, claims), owner) = (self.pods_and_claims.as_ref()?, owning_pod(claim)?);
        let (namespace, uid) = (json::text(claim, "metadata.namespace"), json::text(owner, "uid"));
        let pod = pods.get(namespace, json::text(owner, "name"))?.value();
        let is_its_claim = match json::text(&pod, "status.extendedResourceClaimStatus.resourceClaimName") {
            "" => !has_older_sibling(claims, claim, uid),
            name => name == json::text(claim, "metadata.name"),
        };
        (is_its_claim && json::text(&pod, "metadata.uid") == uid).then_some(pod)
    }
}

/// The owner reference of a claim that was created for the extended resources of a pod.
fn owning_pod(claim: &Value) -> Option<&Value> {
    let controller =
        json::items(claim, "metadata.ownerReferences").iter().find(|owner| json::flag(owner, "controller"))?;
    let is_for_pod = json::get(claim, "metadata.annotations")[FOR_POD_ANNOTATION] == "true";
    (is_for_pod && controller["apiVersion"] == "v1" && controller["kind"] == "Pod").then_some(controller)
}

/// Whether the pod with this uid has a claim that precedes `claim`. Upstream orders them by creation time and then by
/// name, which lets a claim with a lower name in the same second go free too. Here the store's order decides.
fn has_older_sibling(claims: &Resource, claim: &Value, pod_uid: &str) -> bool {
    let namespace = json::text(claim, "metadata.namespace");
    let created =
        claims.get(namespace, json::text(claim, "metadata.name")).map_or(u64::MAX, |own| own.create_revision());
    let (mentions_pod, mut walk) = (memchr::memmem::Finder::new(pod_uid), claims.snapshot().walk(namespace, ""));
    while let Some(other) = walk.next_object() {
        if other.create_revision() < created
            && mentions_pod.find(other.json()).is_some()
            && owning_pod(&other.value()).is_some_and(|owner| owner["uid"] == pod_uid)
        {
            return true;
        }
    }
    false
}
