//! A structural check of the CA bundle of a conversion webhook.

use kuorum_certificates::pem::{blocks, decoded};
use kuorum_schema::der::{BIT_STRING, SEQUENCE, element};

/// Returns the reason that a base64 CA bundle holds no certificate, or `None` if it holds one.
pub fn no_certificate(bundle: &str) -> Option<&'static str> {
    let blocks = blocks(&decoded(bundle));
    let certificates = || blocks.iter().filter(|block| block.label == "CERTIFICATE" && !block.headers);
    if certificates().any(|block| is_signed(&block.bytes)) {
        return None;
    }

    Some(match (blocks.is_empty(), certificates().next()) {
        (true, _) => "unable to parse bytes as PEM block",
        (false, Some(_)) => "failed to parse certificate: x509: malformed certificate",
        (false, None) => "no valid certificate authority data seen",
    })
}

/// Returns whether `der` has a certificate's outer structure: TBSCertificate, algorithm and signature.
fn is_signed(der: &[u8]) -> bool {
    let parts = || {
        let (outer, tail) = element(der, SEQUENCE)?;
        let (content, rest) = element(outer, SEQUENCE)?;
        let (_algorithm, rest) = element(rest, SEQUENCE)?;
        let (_signature, rest) = element(rest, BIT_STRING)?;
        Some(tail.is_empty() && rest.is_empty() && !content.is_empty())
    };
    parts().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outer_form_is_checked() {
        let good = [0x30, 9, 0x30, 2, 2, 0, 0x30, 0, 0x03, 1, 0];
        assert!(is_signed(&good));
        for length in 0..good.len() {
            assert!(!is_signed(&good[..length]), "{length}");
        }
        assert!(!is_signed(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]));
    }
}
