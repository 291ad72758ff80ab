//! Finds the entries of a kubeconfig that a merge would take from another cluster.

use kuorum_schema::{Map, Value};

use crate::pki::bundle::Bundle;
use crate::pki::embedded::{bundle_with, users};

/// The names of the entries that a merge writes.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    /// Also the name of the context.
    pub cluster: &'a str,
    pub user: &'a str,
}

/// Describes an entry with one of the `names`, unless it provably belongs to the cluster of `cas`.
pub fn foreign_entry(existing: &Value, names: Names<'_>, cas: &Bundle) -> Option<String> {
    let entry = |list: &str, name: &str| existing[list].as_array()?.iter().find(|entry| entry["name"] == name);

    if entry("clusters", names.cluster).is_some_and(|cluster| bundle_with(cluster, cas).is_none()) {
        return Some(format!("a cluster {:?} with another CA", names.cluster));
    }
    if entry("contexts", names.cluster).is_some_and(|context| context["context"]["cluster"] != names.cluster) {
        return Some(format!("a context {:?} for another cluster", names.cluster));
    }

    let user = entry("users", names.user)?;
    let is_certified = users(existing)
        .iter()
        .any(|user| user.name == names.user && cas.has_signed(&user.credentials.cert_pem));
    (!is_certified || has_other_credential(user))
        .then(|| format!("a user {:?} with credentials that this CA has not issued", names.user))
}

/// Whether an entry under `users` has something besides an embedded certificate, such as a token.
pub fn has_other_credential(entry: &Value) -> bool {
    let mut fields = entry["user"].as_object().into_iter().flat_map(Map::keys);
    fields.any(|field| !["client-certificate-data", "client-key-data"].contains(&field.as_str()))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;
    use crate::kubeconfig::{ClientCredentials, build};
    use crate::pki::ca::{CertificateAuthority, IssuedCertificate, client_leaf};

    #[test]
    fn only_entries_of_the_same_ca_are_superseded() {
        let ca = CertificateAuthority::create("ca", 1).unwrap();
        let signer = CertificateAuthority::load(&ca.cert_pem, &ca.key_pem).unwrap();
        let IssuedCertificate { cert_pem, key_pem } = signer.issue(&client_leaf("jane", ""), 1).unwrap();
        let config =
            build("a", "https://a", &ca.cert_pem, &ClientCredentials { name: "jane".into(), cert_pem, key_pem });
        let own = Bundle::parse(&ca.cert_pem);
        let other = Bundle::parse(&CertificateAuthority::create("ca", 1).unwrap().cert_pem);
        let conflict =
            |config: &Value, cluster, user, cas: &Bundle| foreign_entry(config, Names { cluster, user }, cas);

        assert_eq!(conflict(&config, "a", "jane", &own), None);
        assert_eq!(conflict(&config, "b", "bob", &other), None);
        assert_eq!(conflict(&Value::Null, "a", "jane", &other), None);
        assert!(conflict(&config, "a", "bob", &other).unwrap().starts_with("a cluster \"a\""));
        assert!(conflict(&config, "b", "jane", &other).unwrap().starts_with("a user \"jane\""));

        let mut with_token = config.clone();
        with_token["users"][0]["user"]["token"] = json!("only-here");
        assert!(conflict(&with_token, "a", "jane", &own).unwrap().starts_with("a user \"jane\""));

        let mut redirected = config;
        redirected["contexts"][0]["context"]["cluster"] = json!("production");
        assert!(conflict(&redirected, "a", "jane", &own).unwrap().starts_with("a context \"a\""));
    }
}
