//! Additional authorization checks that admission plugins make for the requesting user.

use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::request::{Attributes, Undecided};

/// Whether the user has `verb` on a certificate signer, or on all signers of its domain (`example.com/*`). Upstream:
/// `IsAuthorizedForSignerName`.
pub async fn is_authorized_for_signer(
    request: &ResourceRequest<'_>,
    verb: &str,
    signer: &str,
) -> Result<bool, Undecided> {
    for name in signer_names(signer) {
        let signers = Attributes::for_resource(request.user, verb, "certificates.k8s.io", "signers");
        if request
            .base
            .authorize(&Attributes { version: "*", name: &name, ..signers })
            .await?
            .is_allowed()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the resource names that grant access to a signer.
fn signer_names(signer: &str) -> [String; 2] {
    [signer.to_owned(), format!("{}/*", signer.split('/').next().unwrap_or_default())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signers_are_granted_by_name_or_domain() {
        assert_eq!(signer_names("ex.io/a"), ["ex.io/a", "ex.io/*"]);
        assert_eq!(signer_names("a/b/c"), ["a/b/c", "a/*"]);
    }
}
