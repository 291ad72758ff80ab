//! A role with one verb on one resource or subresource must not read or change anything else in the store.

use std::collections::BTreeSet;
use std::sync::Arc;

use kuorum_cache::Snapshot;
use kuorum_kinds::descriptor::SubresourceRole;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Verb;
use kuorum_schema::json;

use super::subject::Subject;
use super::{METHODS, ResponseSummary, for_every_resource, outcomes};
use crate::authorization::{grant, grant_in, rule};

/// Deletions come last, because they may delete the roles.
const VERBS: [Verb; 8] =
    [Verb::Get, Verb::List, Verb::Watch, Verb::Create, Verb::Update, Verb::Patch, Verb::Delete, Verb::DeleteCollection];

/// A user's only permission. It is limited to the default namespace and, if the verb takes a name, to the subject's
/// name.
struct Permission {
    verb: Verb,
    /// Empty for the resource itself.
    subresource: &'static str,
}

/// An object in the store.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StoredObject {
    prefix: String,
    namespace: String,
    name: String,
    revision: u64,
}

impl Permission {
    fn user(&self) -> String {
        format!("only-{}-{}", self.verb, self.subresource)
    }

    fn has_name(&self) -> bool {
        match self.verb {
            Verb::List | Verb::Watch | Verb::DeleteCollection => false,
            Verb::Create => !self.subresource.is_empty(),
            _ => true,
        }
    }

    async fn grant(&self, subject: &Subject) {
        let descriptor = &subject.kind.descriptor;
        let resource = format!("{}/{}", descriptor.plural, self.subresource);
        let mut rule = rule(&[self.verb.as_str()], descriptor.group, &[resource.trim_end_matches('/')]);
        if self.has_name() {
            rule["resourceNames"] = json!([subject.name()]);
        }
        match subject.is_namespaced() {
            true => grant_in(&subject.server, "default", &self.user(), &[rule]).await,
            false => grant(&subject.server, &self.user(), &[rule]).await,
        }
    }

    /// Whether the resource has the verb that the permission names.
    fn is_served(&self, subject: &Subject) -> bool {
        let descriptor = &subject.kind.descriptor;
        descriptor
            .subresource(self.subresource)
            .map_or(descriptor.verbs, |subresource| subresource.verbs)
            .contains(&self.verb)
    }

    fn covers(&self, subject: &Subject, namespace: &str, name: &str) -> bool {
        self.is_served(subject) && ["", "default"].contains(&namespace) && (!self.has_name() || name == subject.name())
    }

    fn check_response(&self, subject: &Subject, outcome: &ResponseSummary, context: &str) {
        let descriptor = &subject.kind.descriptor;
        let kind = match descriptor.subresource(self.subresource) {
            Some(subresource) if subresource.role == SubresourceRole::Connect => None,
            Some(subresource) => Some(subresource.kind.map_or(descriptor.kind, |(_, _, kind)| kind)),
            None => Some(descriptor.kind),
        };

        let form = match self.verb {
            Verb::List | Verb::DeleteCollection => "list",
            Verb::Watch => "watch",
            _ => "object",
        };
        let is_rejected = outcome.is_unrouted() || matches!(outcome.code, 403 | 404);
        assert!(is_rejected || self.is_served(subject), "{context}: {outcome:?}");

        for object in &outcome.objects {
            let covered = self.covers(subject, &object.namespace, &object.name);
            assert!(covered && Some(object.kind.as_str()) == kind && outcome.form == form, "{context}: {outcome:?}");
        }
    }

    fn may_change(&self, subject: &Subject, object: &StoredObject) -> bool {
        // A Service's IPAddress is written in the same transaction.
        let is_address = subject.kind.descriptor.kind == "Service" && object.prefix.ends_with("/ipaddresses/");
        let is_target =
            object.prefix == subject.kind.storage_prefix && self.covers(subject, &object.namespace, &object.name);
        !self.verb.is_read() && (is_target || (is_address && self.subresource.is_empty()))
    }
}

fn snapshots(subject: &Subject) -> Vec<(Arc<Kind>, Snapshot)> {
    let snapshot = |kind: &Arc<Kind>| {
        Some((kind.clone(), subject.server.cache.resource(&kind.storage_prefix)?.view().ok()?.snapshot()))
    };
    subject.server.app.kinds.load().registry.iter().filter_map(snapshot).collect()
}

fn stored(snapshots: Vec<(Arc<Kind>, Snapshot)>) -> BTreeSet<StoredObject> {
    let mut all = BTreeSet::new();
    for (kind, snapshot) in snapshots {
        all.extend(snapshot.iter().map(|object| StoredObject {
            prefix: kind.storage_prefix.to_string(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            // The server updates a CRD's status asynchronously.
            revision: if kind.descriptor.kind == "CustomResourceDefinition" {
                0
            } else {
                object.revision()
            },
        }));
    }
    all
}

/// Returns how many permissions let their user read or change something.
async fn try_each_permission(subject: Subject) -> usize {
    let descriptor = &subject.kind.descriptor;
    let subresources = descriptor.subresources.iter().map(|subresource| subresource.name).chain([""]);
    let permissions: Vec<Permission> = subresources
        .flat_map(|subresource| VERBS.map(|verb| Permission { verb, subresource }))
        .collect();

    // Remove the permissions that every authenticated user has.
    for binding in ["system:basic-user", "system:cluster-trust-bundle-discovery"] {
        subject
            .server
            .delete(&format!("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{binding}"))
            .await;
    }

    for permission in &permissions {
        permission.grant(&subject).await;
    }

    let mut used = 0;
    for permission in &permissions {
        subject.create_objects().await;
        let user = permission.user();
        let revision = subject.server.cache.revision();
        let before = snapshots(&subject);

        let probes = subject.probes(permission.subresource, &METHODS[..5]);
        let outcomes = outcomes(&subject, Some(&user), &probes).await;
        for (probe, outcome) in probes.iter().zip(&outcomes) {
            permission.check_response(&subject, outcome, &format!("{user}: {probe:?}"));
        }

        if subject.server.cache.revision() != revision {
            for changed in stored(before).symmetric_difference(&stored(snapshots(&subject))) {
                assert!(
                    permission.may_change(&subject, changed),
                    "{user} on {} changed {changed:?}",
                    descriptor.plural
                );
            }
        }
        used += usize::from(outcomes.iter().any(|outcome| outcome.code < 300));
    }
    used
}

#[tokio::test]
async fn one_permission_reads_and_changes_nothing_else() {
    let used = for_every_resource(try_each_permission).await;
    assert!(used > 450, "only {used} permissions had a successful request");
}
