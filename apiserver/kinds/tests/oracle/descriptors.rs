//! Checks every descriptor: names are unique, verbs are sorted, schemas exist, and discovery matches the real server's.

use std::collections::{HashMap, HashSet};

use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::registry::Registry;
use kuorum_schema::{Value, json};

use crate::scenario;

#[test]
fn every_descriptor_is_well_formed() {
    let registry = Registry::builtin().expect("every descriptor has a schema");
    let mut resources = HashSet::new();
    let mut short_names = HashMap::new();

    for kind in registry.iter() {
        let descriptor = &kind.descriptor;
        let resource = format!("{}/{}/{}", descriptor.group, descriptor.version, descriptor.plural);
        assert!(resources.insert(resource.clone()), "{resource} is duplicated");

        for name in descriptor.short_names {
            let owner = *short_names.entry(*name).or_insert(descriptor.plural);
            assert_eq!(owner, descriptor.plural, "{resource}: short name {name} is taken");
        }

        assert!(descriptor.verbs.is_sorted(), "{resource}: verbs");
        assert!(descriptor.subresources.is_sorted_by_key(|s| s.name), "{resource}: subresources");
        assert!(descriptor.subresources.iter().all(|s| s.verbs.is_sorted()), "{resource}: subresource verbs");
        assert_eq!(descriptor.singular, descriptor.kind.to_lowercase(), "{resource}");
        assert!(kind.schema.as_object().is_some(), "{resource}: schema");
        assert_eq!(
            registry
                .resource(descriptor.group, descriptor.version, descriptor.plural)
                .map(|k| k.descriptor.kind),
            Some(descriptor.kind),
            "{resource}: look-up"
        );
        assert!(
            registry.kind(descriptor.group, descriptor.version, descriptor.kind).is_some(),
            "{resource}: look-up by kind"
        );

        for column in kind.column_definitions() {
            // The real server leaves this column's description empty, and some of alpha and beta kinds.
            let is_stable = !descriptor.version.contains("alpha") && !descriptor.version.contains("beta");
            let described = !column.description.is_empty() || column.name == "Handler" || !is_stable;
            assert!(described, "{resource}: column {} is not described", column.name);
        }

        let cells = kind.cells(&json!({}), 0);
        assert!(cells.len() >= kind.column_definitions().len(), "{resource}: cells of an empty object");
    }
}

#[test]
fn the_recorded_release_has_its_resources() {
    let registry = scenario::registry();
    assert_eq!(registry.iter().count(), 68);
    assert_eq!(registry.iter().map(|k| k.descriptor.subresources.len()).sum::<usize>(), 45);
    assert_eq!(registry.stored().count(), 58);
}

#[test]
fn unknown_resources_are_not_found() {
    let registry = scenario::registry();
    assert!(registry.resource("", "v1", "deployments").is_none());
    assert!(registry.resource("zzz", "v1", "pods").is_none());
    assert!(registry.kind("apps", "v1beta1", "Deployment").is_none());
}

#[test]
fn groups_are_in_discovery_order() {
    let registry = scenario::registry();
    let response = &scenario::read("machinery-discovery-groups")[1].response;
    let actual: Vec<Value> = registry
        .groups()
        .iter()
        .filter(|group| !group.name.is_empty())
        .map(|group| {
            let version =
                |v: &kuorum_kinds::registry::GroupVersion| json!({"groupVersion": v.api_version, "version": v.version});
            json!({
                "name": group.name,
                "versions": group.versions.iter().map(version).collect::<Vec<_>>(),
                "preferredVersion": version(&group.versions[0]),
            })
        })
        .collect();
    assert_eq!(Value::from(actual), response["groups"]);
}

#[test]
fn resources_match_recorded_discovery() {
    let registry = scenario::registry();
    for step in scenario::read("machinery-discovery-resources") {
        if step.response["kind"] != "APIResourceList" || !step.headers.is_null() {
            continue;
        }

        let group_version = step.response["groupVersion"].as_str().expect("groupVersion");
        let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
        let mut actual = Vec::new();

        for kind in registry.version_kinds(group, version) {
            let descriptor = &kind.descriptor;
            let namespaced = descriptor.scope == Scope::Namespaced;
            let mut entry = json!({
                "name": descriptor.plural, "singularName": descriptor.singular, "namespaced": namespaced, "kind": descriptor.kind,
                "verbs": descriptor.verbs.iter().map(|verb| verb.as_str()).collect::<Value>(),
            });
            if !descriptor.short_names.is_empty() {
                entry["shortNames"] = json!(descriptor.short_names);
            }

            if !descriptor.categories.is_empty() {
                entry["categories"] = json!(descriptor.categories);
            }
            if let Some(hash) = kind.storage_version_hash() {
                entry["storageVersionHash"] = hash.into();
            }

            actual.push(entry);
            for sub in descriptor.subresources {
                let mut entry = json!({
                    "name": format!("{}/{}", descriptor.plural, sub.name), "singularName": "", "namespaced": namespaced,
                    "kind": sub.kind.map_or(descriptor.kind, |(_, _, kind)| kind), "verbs": sub.verbs.iter().map(|verb| verb.as_str()).collect::<Value>(),
                });
                if let Some((g, v, _)) = sub.kind
                    && (g, v) != (group, version)
                {
                    entry["group"] = g.into();
                    entry["version"] = v.into();
                }
                actual.push(entry);
            }
        }

        let mut differences = Vec::new();
        scenario::collect_differences(&actual.into(), &step.response["resources"], group_version, &mut differences);
        assert!(differences.is_empty(), "{differences:#?}");
    }
}
