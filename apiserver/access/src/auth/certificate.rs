//! Derives a user from an X.509 client certificate.

use kuorum_auth::authn::CREDENTIAL_ID;
use kuorum_certificates::Fingerprint;
use rustls_pki_types::CertificateDer;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

use super::User;

/// The OID of the Kubernetes subject attribute that holds the user's UID.
const UID_OID: &str = "1.3.6.1.4.1.57683.2";

/// The identity in a certificate. Parsing it does not verify the signature.
pub struct Subject {
    /// The last common name, or an empty string if there is none.
    pub common_name: String,
    organizations: Vec<String>,
    uids: Vec<Option<String>>,
    credential_id: String,
    /// The expiry, as a Unix time.
    pub expires: i64,
}

impl Subject {
    pub fn parse(certificate: &CertificateDer<'_>) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|e| e.to_string())?;
        let subject = parsed.subject();
        let uids = subject
            .iter_attributes()
            .filter(|a| a.attr_type().to_id_string() == UID_OID)
            .map(decode_string);
        Ok(Subject {
            common_name: decode_all(subject.iter_common_name())?.pop().unwrap_or_default(),
            organizations: decode_all(subject.iter_organization())?,
            uids: uids.collect(),
            credential_id: Fingerprint::of(certificate).to_string(),
            expires: parsed.validity().not_after.timestamp(),
        })
    }

    pub fn without_uid(self) -> Self {
        Subject { uids: Vec::new(), ..self }
    }

    /// Maps CN to the user name and O to the groups. Returns `Ok(None)` if there is no CN. Upstream:
    /// `CommonNameUserConversion`.
    pub fn user(self) -> Result<Option<User>, String> {
        if self.common_name.is_empty() {
            return Ok(None);
        }

        let uid = match self.uids.as_slice() {
            [] => String::new(),
            [Some(uid)] if !uid.is_empty() => uid.clone(),
            [Some(_)] => return Err("UID cannot be an empty string".to_owned()),
            [None] => return Err("unable to parse UID into a string".to_owned()),
            many => return Err(format!("expected 1 UID, but found multiple: {}", many.len())),
        };

        let extra = [(CREDENTIAL_ID.to_owned(), vec![self.credential_id])].into();
        Ok(Some(User {
            name: self.common_name,
            uid,
            groups: self.organizations,
            extra,
        }))
    }
}

/// Decodes attribute values. An undecodable one is an error, because skipping it would change the identity.
fn decode_all<'a, 'der: 'a>(
    attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'der>>,
) -> Result<Vec<String>, String> {
    attributes
        .map(decode_string)
        .collect::<Option<_>>()
        .ok_or_else(|| "x509: invalid attribute value in the subject".to_owned())
}

/// Decodes an attribute value in any string encoding that Go accepts; older enterprise CAs use all of them.
fn decode_string(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        // T.61 is obsolete and in practice has always been Latin-1.
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = bytes.as_chunks::<2>().0.iter().map(|unit| u16::from_be_bytes(*unit));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    fn certificate(attributes: &[(DnType, &str)]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        for (kind, value) in attributes {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    fn uid() -> DnType {
        DnType::CustomDnType(vec![1, 3, 6, 1, 4, 1, 57683, 2])
    }

    #[test]
    fn name_groups_uid_and_fingerprint_are_read() {
        let der = certificate(&[(DnType::CommonName, "alice"), (DnType::OrganizationName, "dev"), (uid(), "u1")]);
        let subject = Subject::parse(&der).unwrap();
        assert!(subject.expires > 0);

        let user = subject.user().unwrap().unwrap();
        assert_eq!(
            (user.name.as_str(), user.uid.as_str(), user.groups.as_slice()),
            ("alice", "u1", &["dev".to_owned()][..])
        );

        let id = &user.extra[CREDENTIAL_ID][0];
        assert_eq!(id.len(), "X509SHA256=".len() + 64);
        assert!(id.starts_with("X509SHA256="));
    }

    #[test]
    fn legacy_string_encodings_are_decoded() {
        use rcgen::DnValue;
        let name = |value: DnValue| {
            let mut params = CertificateParams::default();
            params.distinguished_name = rcgen::DistinguishedName::new();
            params.distinguished_name.push(DnType::CommonName, value);
            let certificate_with_name = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            Subject::parse(certificate_with_name.der()).unwrap().common_name
        };
        assert_eq!(name(DnValue::BmpString("Jörg ☃".try_into().unwrap())), "Jörg ☃");
        assert_eq!(name(DnValue::TeletexString("Joerg".try_into().unwrap())), "Joerg");
        assert_eq!(name(DnValue::PrintableString("joerg".try_into().unwrap())), "joerg");
        assert_eq!(name(DnValue::Ia5String("j@example.org".try_into().unwrap())), "j@example.org");
    }

    #[test]
    fn an_unreadable_name_or_group_is_an_error() {
        for kind in [DnType::CommonName, DnType::OrganizationName] {
            let mut der = certificate(&[(kind, "broken")]).to_vec();
            let subject = der.windows(6).rposition(|part| part == b"broken").unwrap();
            der[subject] = 0xff;
            let error = Subject::parse(&der.into()).err();
            assert_eq!(error.as_deref(), Some("x509: invalid attribute value in the subject"));
        }
    }

    #[test]
    fn missing_common_name_and_empty_uid_yield_no_user() {
        assert!(
            Subject::parse(&certificate(&[(DnType::OrganizationName, "dev")]))
                .unwrap()
                .user()
                .unwrap()
                .is_none()
        );
        let empty_uid = Subject::parse(&certificate(&[(DnType::CommonName, "a"), (uid(), "")])).unwrap();
        assert_eq!(empty_uid.user().unwrap_err(), "UID cannot be an empty string");
    }
}
