//! Names what a namespace or a CRD contains now, and did not at the moment. A recovery deletes nothing, so that stays.
//! The API is asked, because a backup may end before the object was created.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use super::Step;
use super::surroundings::shorten;
use crate::api::{Api, concurrently, list_metadata};
use crate::error::Result;
use crate::metadata::is_terminating;
use crate::object_id::{CRDS, NAMESPACES, ObjectId};
use crate::rules;
use crate::selection::{Role, Selection};

pub(super) fn warnings(steps: &[Step], selection: &Selection, api: &dyn Api) -> Result<Vec<String>> {
    let mut scopes = Vec::new();
    for target in steps.iter().filter(|step| step.role == Role::Target && step.live.is_some()) {
        match target.id.resource.as_str() {
            NAMESPACES => scopes.extend(scopes_in(&target.id.name, selection, api)?),
            CRDS => scopes.push(ObjectId::new(&target.id.name, "", "")),
            _ => {}
        }
    }
    if scopes.is_empty() {
        return Ok(Vec::new());
    }

    let discovery = api.call(Method::GET, "/apis", None)?.body;
    let mut warnings = Vec::new();
    let mut unlisted = Vec::new();

    for (scope, found) in scopes
        .iter()
        .zip(concurrently(&scopes, |scope| objects_in(scope, &discovery, api)))
    {
        let Some(found) = found? else {
            unlisted.push(scope.resource.as_str());
            continue;
        };
        let later = found.iter().filter(|id| !selection.items.contains_key(id));
        warnings.extend(later.map(|id| format!("{id} is not among the objects of that moment, and stays")));
    }

    shorten(&mut warnings, "further objects were created since");
    if !unlisted.is_empty() {
        warnings.push(format!("later objects may be among those that cannot be listed: {}", unlisted.join(", ")));
    }
    Ok(warnings)
}

/// Returns each resource that a namespace may have objects of, including those whose CRD is newer than the moment.
fn scopes_in(namespace: &str, selection: &Selection, api: &dyn Api) -> Result<Vec<ObjectId>> {
    let known = selection.resources.iter().filter(|resource| resource.is_namespaced);
    let mut resources = BTreeSet::from_iter(known.map(|resource| resource.stored_as.clone()));
    list_metadata(api, &ObjectId::new(CRDS, "", ""), "v1", |crd| {
        resources.insert(object_meta(crd).name().to_owned());
    })?;
    let resources = resources.iter().filter(|resource| rules::is_state(resource));
    Ok(resources.map(|resource| ObjectId::new(resource, namespace, "")).collect())
}

/// Returns the objects that do not come and go in normal operation, or `None` if they cannot be listed.
fn objects_in(scope: &ObjectId, discovery: &Value, api: &dyn Api) -> Result<Option<Vec<ObjectId>>> {
    let mut found = Vec::new();
    for version in versions_of(&scope.resource, discovery) {
        let code = list_metadata(api, scope, version, |object| {
            let id = ObjectId::new(&scope.resource, object_meta(object).namespace(), object_meta(object).name());
            if !is_terminating(object) && rules::reason_to_leave_out(&id, object, Role::Content).is_none() {
                found.push(id);
            }
        })?;
        if code != StatusCode::NOT_FOUND {
            return Ok(code.is_success().then_some(found));
        }
    }
    Ok(Some(found))
}

/// Returns the versions of a resource's group. Not each has the resource.
fn versions_of<'a>(resource: &str, discovery: &'a Value) -> Vec<&'a str> {
    let mut groups = discovery["groups"].as_array().into_iter().flatten();
    match resource
        .split_once('.')
        .and_then(|(_, name)| groups.find(|group| group["name"] == name))
    {
        Some(group) => group["versions"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|v| v["version"].as_str())
            .collect(),
        None => vec!["v1"],
    }
}
