//! Strategy hooks, warnings and table printer for ServiceAccount.

use kuorum_schema::api::core_v1::{ObjectReference, ServiceAccount};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<ServiceAccount> = Hooks {
    prepare_create: Some(|account, _| clean_secret_references(account)),
    prepare_update: Some(|new, _, _| clean_secret_references(new)),
    table: Some(TABLE),
    warnings: Some(warnings),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    ..Hooks::NONE
};

const TABLE: TablePrinter<ServiceAccount> = TablePrinter::new(
    &[NAME, table::field("Secrets", "string", "io.k8s.api.core.v1.ServiceAccount", "secrets"), AGE],
    |account, now| vec![table::name(account), account.secrets().len().into(), table::age(account, now)],
);

/// Removes the number of Secrets from tables, in the releases that do.
pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::NO_SECRETS_COLUMN) {
        descriptor.hooks.table =
            Some(TablePrinter::new(&[NAME, AGE], |account, now| vec![table::name(account), table::age(account, now)]));
    }
}

/// Deprecated annotation that restricts an account's pods to the Secrets that it lists.
const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

/// Reduces each Secret reference to its name, since the Secrets are in the account's namespace. Upstream:
/// `cleanSecretReferences`.
fn clean_secret_references(account: &mut ServiceAccount) {
    for secret in account.secrets_mut().items() {
        if let Some(reference) = secret.as_object_mut() {
            reference.retain(|key, _| *key == ObjectReference::NAME);
        }
    }
}

fn warnings(new: &ServiceAccount, old: Option<&ServiceAccount>) -> Vec<String> {
    let has = |account: &ServiceAccount| account.metadata().annotations().contains_key(MOUNTABLE_SECRETS);
    if !has(new) || old.is_some_and(has) {
        return Vec::new();
    }
    vec![format!(
        "metadata.annotations[{MOUNTABLE_SECRETS}]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
    )]
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn secrets_are_listed_by_name() {
        let mut account = json!({"secrets": [{"kind": "Secret", "namespace": "n", "name": "a", "uid": "u"}, {}],
                                 "imagePullSecrets": [{"name": "b"}]});
        clean_secret_references(ServiceAccount::of_mut(&mut account));
        assert_eq!(account, json!({"secrets": [{"name": "a"}, {}], "imagePullSecrets": [{"name": "b"}]}));
    }
}
