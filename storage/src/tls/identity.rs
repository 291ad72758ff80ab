//! Who a certificate stands for. Its organization gives the role, and its common name the member name.

use kuorum_certificates::VerifiedPath;
use kuorum_proto::Prefix;
use x509_parser::certificate::X509Certificate;

use super::Refusal;
use super::subject::{self, Malformed, PREFIX_ORGANIZATION};

/// The role that a certificate grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A front-end, which may call the `Store` service.
    FrontEnd,
    /// A front-end that may use only the keys under [`Identity::prefix`].
    Confined,
    /// A certificate whose role or prefix is unclear. It has no permissions, even where roles are not required.
    Malformed,
    /// A member, which may call the `Raft` service, and the `Cluster` service on the peer listener.
    Peer,
    /// An operator, who may call the `Cluster` service.
    Operator,
    /// A continuous backup, which may read all keys and change nothing.
    Backup,
    /// A client whose certificate has no role, if that is allowed. It has both front-end and operator permissions.
    Client,
    /// A peer whose certificate has no role, if that is allowed. As in etcd, it may act as any member, because
    /// installers do not put member names into their certificates.
    AnyPeer,
    /// A connection without TLS, in-process or on loopback. It has all permissions.
    Local,
}

/// The authenticated identity of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// `None` for a trusted certificate without a role.
    pub role: Option<Role>,
    /// The common name.
    pub name: String,
    /// Set for [`Role::Confined`].
    pub prefix: Option<Prefix>,
}

impl Identity {
    /// A connection that never left the process or the machine.
    pub fn local() -> Self {
        Self { role: Some(Role::Local), name: "local".into(), prefix: None }
    }

    /// Checks that the connection may act in one of `roles`.
    ///
    /// # Errors
    /// The message for the denied caller.
    pub fn require_role(&self, roles: &[Role]) -> Result<(), String> {
        let name = &self.name;
        match self.role {
            Some(Role::Local) => Ok(()),
            Some(Role::AnyPeer) if roles.contains(&Role::Peer) => Ok(()),
            Some(Role::Client) if roles.contains(&Role::FrontEnd) || roles.contains(&Role::Operator) => Ok(()),
            Some(role) if roles.contains(&role) => Ok(()),
            Some(Role::Malformed) => Err(format!(
                "certificate {name:?} has a malformed role: a confined front-end has one organization, \
                 {PREFIX_ORGANIZATION}/PREFIX"
            )),
            role => {
                let actual = role.map_or_else(|| "no role".to_owned(), |role| format!("role {role:?}"));
                Err(format!("certificate {name:?} has {actual}, but this call requires one of {roles:?}"))
            }
        }
    }

    /// Whether the certificate may stand for the member `name`.
    pub fn may_be_member(&self, name: &str) -> bool {
        self.role == Some(Role::AnyPeer) || (self.role == Some(Role::Peer) && self.name == name)
    }

    /// Identifies the leaf of `path`. It gets `default_role` if its subject specifies none.
    pub(super) fn from_certificate(
        der: &[u8],
        path: &VerifiedPath,
        default_role: Option<Role>,
    ) -> Result<Self, Refusal> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| Refusal::Malformed)?;
        let claimed = Self::from_subject(&certificate);

        // Such a constraint may be all that keeps a tenant's CA from issuing other roles.
        if path.has_ignored_constraints {
            return Err(Refusal::ConstrainedCa { name: claimed.name });
        }

        // `openssl req -x509` marks every certificate as a CA, and some clusters of etcd use one of these for
        // everything.
        let is_self_trusted = path.is_pinned && claimed.role.is_none() && default_role.is_some();
        if certificate.is_ca() && !is_self_trusted {
            return Err(Refusal::IsCa { name: claimed.name });
        }
        Ok(Self { role: claimed.role.or(default_role), ..claimed })
    }

    fn from_subject(certificate: &X509Certificate<'_>) -> Self {
        let organizations = || certificate.subject().iter_organization();
        let name = common_name(certificate);
        let role = organizations().filter_map(|a| a.as_str().ok()).find_map(|o| match o {
            "kuorum:front-end" => Some(Role::FrontEnd),
            "kuorum:peer" => Some(Role::Peer),
            "kuorum:operator" => Some(Role::Operator),
            "kuorum:backup" => Some(Role::Backup),
            _ => None,
        });

        let (role, prefix) = match subject::restricted_prefix(organizations().map(|a| a.attr_value().data)) {
            Ok(None) => (role, None),
            Ok(prefix) => (Some(Role::Confined), prefix),
            Err(Malformed) => (Some(Role::Malformed), None),
        };
        Self { role, name: name.to_string(), prefix }
    }
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> &'a str {
    certificate
        .subject()
        .iter_common_name()
        .next()
        .and_then(|a| a.as_str().ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use kuorum_certificates::{Purpose, Roots};
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

    use super::*;

    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    /// Returns the role of a certificate that is itself in the CA file, unless `change` says otherwise.
    fn role(
        is_ca: IsCa,
        organization: &str,
        default_role: Option<Role>,
        change: fn(&mut VerifiedPath),
    ) -> Result<Option<Role>, String> {
        let mut params = CertificateParams::default();
        params.is_ca = is_ca;
        params.distinguished_name.push(DnType::OrganizationName, organization);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();

        let roots = Roots::from_pem(certificate.pem().as_bytes()).unwrap();
        let mut path = roots
            .verify(certificate.der(), &[], Purpose::Client, params.not_before.unix_timestamp())
            .unwrap();
        change(&mut path);
        let identity = Identity::from_certificate(certificate.der(), &path, default_role);
        identity.map(|identity| identity.role).map_err(|error| error.to_string())
    }

    #[test]
    fn a_ca_never_gets_the_role_in_its_subject() {
        assert_eq!(role(IsCa::NoCa, "kuorum:operator", None, |_| {}), Ok(Some(Role::Operator)));
        for organization in ["kuorum:operator", "kuorum:front-end:/a"] {
            for default_role in [None, Some(Role::Client)] {
                assert!(
                    role(CA, organization, default_role, |_| {})
                        .unwrap_err()
                        .contains("marked as a CA")
                );
            }
        }
    }

    #[test]
    fn a_ca_gets_the_default_role_only_if_it_is_in_the_ca_file() {
        assert_eq!(role(CA, "etcd", Some(Role::Client), |_| {}), Ok(Some(Role::Client)));
        assert!(role(CA, "etcd", None, |_| {}).unwrap_err().contains("marked as a CA"));

        let issued = role(CA, "etcd", Some(Role::Client), |path| path.is_pinned = false);
        assert!(issued.unwrap_err().contains("marked as a CA"));
    }

    #[test]
    fn a_constraint_that_cannot_be_enforced_rejects_the_certificate() {
        let constrained = role(IsCa::NoCa, "kuorum:operator", None, |path| path.has_ignored_constraints = true);
        assert!(constrained.unwrap_err().contains("cannot be enforced"));
    }
}
