//! Converts a stored object to a version that the cluster serves, and finds what its schema would now drop or reject.
//!
//! The stored version need not be served: a CRD may have retired it, and a built-in kind may be served in beta only.

mod webhook;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use http::Method;
use kuorum_kinds::custom::{self, build_kinds};
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::name;

use crate::api::{Api, Location};
use crate::error::Result;
use crate::manifest;
use crate::metadata::{api_version, uid};
use crate::object_id::{CRDS, ObjectId};
use crate::selection::{Item, Role};

/// The versions of the resources of one recovery.
pub(crate) struct Converter(HashMap<String, Versions>);

/// The versions of one resource, the preferred first.
#[derive(Default)]
struct Versions {
    /// Those of its CRD at the moment of the recovery.
    former: Vec<Arc<Kind>>,
    /// Those in which the cluster takes objects.
    served: Vec<Arc<Kind>>,
}

/// What stands between an object and its faithful return.
#[derive(Debug, Default)]
pub(crate) struct Conversion {
    /// Why it cannot be written.
    pub obstacle: Option<String>,
    pub warnings: Vec<String>,
}

impl Converter {
    /// Asks the cluster for its versions of the selected resources. With `overwrite`, a target CRD replaces its own.
    pub fn new(items: &BTreeMap<ObjectId, Item>, overwrite: bool, api: &dyn Api) -> Result<Self> {
        let registry = Registry::builtin().expect("the catalog has every built-in kind");
        let has_discovery = api.call(Method::GET, "/apis", None)?.code.is_success();
        let mut by_resource = HashMap::new();

        for resource in BTreeSet::from_iter(items.keys().map(|id| id.resource.as_str())) {
            let is_version = |kind: &&Arc<Kind>| {
                let stored = registry.storage_of(kind);
                stored.qualified_resource() == resource && stored.descriptor.group == kind.descriptor.group
            };

            let built_in = Vec::from_iter(registry.iter().filter(is_version));
            let crd = ObjectId::new(CRDS, "", resource);
            let versions = if built_in.is_empty() {
                let former = items.get(&crd);
                let is_replaced = overwrite && former.is_some_and(|crd| crd.role == Role::Target);
                Versions::of_crd(&crd, former.map(|crd| &crd.object), is_replaced, api)?
            } else if has_discovery {
                Some(Versions::of_built_in(&built_in, api)?)
            } else {
                None
            };
            by_resource.extend(versions.map(|versions| (resource.to_owned(), versions)));
        }
        Ok(Self(by_resource))
    }

    /// Gives an object the `apiVersion` in which it can be looked up, without converting its other fields.
    pub fn relabel(&self, id: &ObjectId, object: &mut Value) {
        if let Some(kind) = self
            .0
            .get(&id.resource)
            .and_then(|versions| choose(versions.served.iter(), object))
        {
            PartialObjectMetadata::of_mut(object)
                .api_version_mut()
                .set(kind.api_version.as_str());
        }
    }

    /// Returns whether an object is a custom resource whose status is no subresource.
    pub fn has_plain_status(&self, id: &ObjectId, object: &Value) -> bool {
        let kind = self
            .0
            .get(&id.resource)
            .and_then(|versions| choose(versions.served.iter(), object));
        kind.is_some_and(|kind| kind.custom.is_some() && !kind.descriptor.has_status())
    }

    /// Converts an object, or leaves it in its version if there is an obstacle.
    pub fn convert(&self, id: &ObjectId, object: &mut Value, api: &dyn Api) -> Result<Conversion> {
        let blocked = |reason: String| Ok(Conversion { obstacle: Some(reason), warnings: Vec::new() });
        let Some(Versions { former, served }) = self.0.get(&id.resource) else {
            return Ok(Conversion::default());
        };

        read_as_then(former, object);
        let Some(kind) = choose(served.iter(), object) else {
            return blocked("the cluster serves no version of its resource".to_owned());
        };
        if id.namespace.is_empty() == (kind.descriptor.scope == Scope::Namespaced) {
            return blocked("its CRD has another scope now".to_owned());
        }
        if let Err(obstacle) = change_version(kind, object, api)? {
            return blocked(obstacle);
        }

        let mut warnings = Vec::from_iter(prune(kind, object));
        warnings.extend(validate(kind, id, object));
        Ok(Conversion { obstacle: None, warnings })
    }
}

impl Versions {
    fn of_built_in(kinds: &[&Arc<Kind>], api: &dyn Api) -> Result<Self> {
        let mut versions = Self::default();
        for &kind in kinds {
            let is_served = kind.descriptor.group.is_empty() || {
                let listed = api.call(Method::GET, &format!("/apis/{}", kind.api_version), None)?.body;
                let mut resources = listed["resources"].as_array().into_iter().flatten();
                resources.any(|resource| resource["name"] == kind.descriptor.plural)
            };
            versions.served.extend(is_served.then(|| kind.clone()));
        }
        Ok(versions)
    }

    /// Returns `None` if neither the cluster nor the history has an established CRD.
    fn of_crd(id: &ObjectId, former: Option<&Value>, is_replaced: bool, api: &dyn Api) -> Result<Option<Self>> {
        let kinds = |crd: &Value| build_kinds(crd, crd.to_string().into(), None);
        let live = Location::new(id, "v1").get(api)?;
        let former = former.map(kinds).unwrap_or_default();
        let current = if live.code.is_success() && !is_replaced {
            kinds(&live.body)
        } else {
            former.clone()
        };
        let is_established = current.iter().any(|kind| !kind.descriptor.kind.is_empty());
        let served = current.into_iter().filter(|kind| kind.is_served()).collect();
        Ok(is_established.then_some(Self { former, served }))
    }
}

/// Chooses the version that needs the least conversion: that of the object, or else the storage version.
fn choose<'a>(kinds: impl Iterator<Item = &'a Arc<Kind>>, object: &Value) -> Option<&'a Arc<Kind>> {
    kinds.min_by_key(|kind| (kind.api_version != api_version(object), kind.descriptor.storage.is_some()))
}

/// Prunes and defaults a custom resource as the API did when it served it, which the stored form does not show.
fn read_as_then(former: &[Arc<Kind>], object: &mut Value) {
    let Some(kind) = choose(former.iter().filter(|kind| kind.is_served()), object) else {
        return;
    };
    kind.custom.iter().for_each(|version| version.prune_and_default(object));
    if kind.api_version != api_version(object) && kind.conversion_webhook().is_none() {
        custom::convert(object, kind);
    }
}

/// The inner error is a conversion that has failed.
fn change_version(kind: &Kind, object: &mut Value, api: &dyn Api) -> Result<Result<(), String>> {
    let stored = api_version(object).to_owned();
    if kind.custom.is_none() {
        kind.from_storage(object);
        return Ok(Ok(()));
    }

    if stored != kind.api_version
        && let Some(webhook) = kind.conversion_webhook()
    {
        match webhook::convert(webhook, object, &kind.api_version, api)? {
            Ok(converted) => *object = converted,
            Err(cause) => {
                return Ok(Err(format!(
                    "{stored} is not served, and the CRD's conversion webhook has failed: {cause}. Repair the webhook, \
                     or serve that version for now"
                )));
            }
        }
    }

    let type_meta = PartialObjectMetadata::of_mut(object);
    type_meta.api_version_mut().set(kind.api_version.as_str());
    type_meta.kind_mut().set(kind.descriptor.kind);
    Ok(Ok(()))
}

/// Removes the fields of a custom resource that the API would drop in silence, and names them.
fn prune(kind: &Kind, object: &mut Value) -> Option<String> {
    let custom = kind.custom.as_ref()?;
    let stored = if kind.conversion_webhook().is_some() {
        None
    } else {
        custom.stored.as_deref()
    };

    let prune = |object: Value, kind: &Kind| kuorum_schema::custom::prune(&object, &kind.schema).unwrap_or(object);
    let mut whole = object.clone();
    *object = std::iter::once(kind).chain(stored).fold(whole.clone(), prune);
    whole.set_member(name::METADATA, Value::Null);

    let mut lost = BTreeSet::new();
    collect_lost(&whole, object, "", &mut lost);
    (!lost.is_empty()).then(|| format!("it loses {}, which its CRD no longer has", Vec::from_iter(lost).join(", ")))
}

fn collect_lost(whole: &Value, pruned: &Value, path: &str, lost: &mut BTreeSet<String>) {
    for (key, value) in whole.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let path = format!("{path}.{key}");
        match pruned.get(key.as_str()) {
            Some(kept) => collect_lost(value, kept, &path, lost),
            None => drop(lost.insert(path)),
        }
    }

    for (item, kept) in whole
        .as_array()
        .into_iter()
        .flatten()
        .zip(pruned.as_array().into_iter().flatten())
    {
        collect_lost(item, kept, &format!("{path}[]"), lost);
    }
}

/// An object stays stored when validation becomes stricter, but cannot be created again. This is only a warning, since
/// a mutating webhook or a feature gate may make it valid.
fn validate(kind: &Kind, id: &ObjectId, stored: &Value) -> Option<String> {
    let mut object = manifest::for_create(id, stored);
    let context = Context::default();
    object_meta_mut(&mut object).uid_mut().set(uid(stored));
    kind.default(&mut object);
    kind.prepare_create(&mut object, &context);

    let errors = kind.validate_create(&object, &context);
    errors
        .first()
        .map(|error| format!("today's validation is likely to reject it: {}", error.full_message()))
}
