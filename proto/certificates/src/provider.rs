//! The cryptography of every TLS connection: aws-lc-rs, with the key exchanges that Go offers.

use aws_lc_rs::agreement::{self, ECDH_P521, PrivateKey, PublicKey, UnparsedPublicKey};
use rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP256R1MLKEM768, SECP384R1, SECP384R1MLKEM1024, X25519, X25519MLKEM768,
};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, GetRandomFailed, SharedSecret, SupportedKxGroup};
use rustls::{CipherSuite, Error, NamedGroup, PeerMisbehaved};

use crate::signature::UNCOMPRESSED;

/// Returns rustls' default provider with Go's preferences.
pub fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // rustls prefers P-384 to X25519, which takes several times the CPU time.
    provider.kx_groups = vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1, &P521];
    // Go also offers AES-128 first, which takes less CPU time. A member follows its client's order.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}

/// Returns the key exchange groups with these IANA numbers. As in Go, their order is no preference. An empty list
/// selects those of [`provider`]. Upstream: `TLSCurvePreferences`.
///
/// # Errors
/// If a number is unknown or repeated.
pub fn select_groups(numbers: &[u16]) -> Result<Vec<&'static dyn SupportedKxGroup>, String> {
    if numbers.is_empty() {
        return Ok(provider().kx_groups);
    }

    let mut groups = vec![X25519MLKEM768, SECP256R1MLKEM768, SECP384R1MLKEM1024, X25519, SECP256R1, SECP384R1, &P521];
    let supported: Vec<u16> = groups.iter().map(|group| group.name().into()).collect();
    for (index, number) in numbers.iter().enumerate() {
        if numbers[..index].contains(number) {
            return Err(format!("duplicate curve preference {number}"));
        }
        if !supported.contains(number) {
            return Err(format!("curve preference {number} is not among the supported ones, {supported:?}"));
        }
    }

    groups.retain(|group| numbers.contains(&group.name().into()));
    Ok(groups)
}

/// A TLS 1.2 server may use a P-521 certificate only if its client offers this group.
#[derive(Debug)]
struct P521;

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = PrivateKey::generate(&ECDH_P521).map_err(|_| GetRandomFailed)?;
        let public = private.compute_public_key().map_err(|_| GetRandomFailed)?;
        Ok(Box::new(P521Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521Exchange {
    private: PrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        // aws-lc-rs also reads encodings that TLS forbids.
        if peer.first() != Some(&UNCOMPRESSED) {
            return Err(invalid);
        }
        agreement::agree(&self.private, UnparsedPublicKey::new(&ECDH_P521, peer), invalid, |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_groups_are_those_of_go() {
        use NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1, secp521r1};
        let groups: Vec<_> = provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups, [X25519MLKEM768, X25519, secp256r1, secp384r1, secp521r1]);
    }

    #[test]
    fn numbers_select_groups_in_a_fixed_order() {
        use NamedGroup::{X25519, secp256r1MLKEM768, secp521r1};
        let select = |numbers: &[u16]| {
            select_groups(numbers).map(|groups| groups.iter().map(|group| group.name()).collect::<Vec<_>>())
        };

        assert_eq!(select(&[25, 29, 4587]).unwrap(), [secp256r1MLKEM768, X25519, secp521r1]);
        assert_eq!(select(&[]).unwrap().len(), provider().kx_groups.len());
        assert_eq!(select(&[23, 29, 23]).unwrap_err(), "duplicate curve preference 23");
        assert!(select(&[23, 30]).unwrap_err().contains("30 is not among the supported"));
    }

    #[test]
    fn aes_128_is_offered_first() {
        let suites: Vec<_> = provider().cipher_suites.iter().map(|suite| suite.suite()).collect();
        assert_eq!(suites[..2], [CipherSuite::TLS13_AES_128_GCM_SHA256, CipherSuite::TLS13_AES_256_GCM_SHA384]);
    }

    #[test]
    fn both_sides_of_a_p521_exchange_get_the_same_secret() {
        let client = P521.start().unwrap();
        let server = P521.start_and_complete(client.pub_key()).unwrap();
        assert_eq!(client.complete(&server.pub_key).unwrap().secret_bytes(), server.secret.secret_bytes());
    }

    #[test]
    fn a_p521_share_must_be_an_uncompressed_point_on_the_curve() {
        let point = P521.start().unwrap().pub_key().to_vec();
        let compressed = [&[2 + point[132] % 2], &point[1..67]].concat();
        let off_the_curve = [&point[..132], &[point[132] ^ 1]].concat();
        for share in [&[][..], &compressed, &off_the_curve] {
            assert!(
                matches!(P521.start_and_complete(share), Err(Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare))),
                "{share:?}"
            );
        }
    }
}
