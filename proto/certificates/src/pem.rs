//! PEM parsing. Like Go's `pem.Decode`, it skips malformed blocks, so one damaged certificate does not disable a
//! bundle. [`blocks`] reads fields of API objects, and [`sections`] reads the server's files.

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use rustls_pki_types::pem::{PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Go's `base64.StdEncoding`, which ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
/// The bytes that fill a line of 64 characters.
const LINE_BYTES: usize = 48;

/// Returns the blocks of a file that are of a known kind and have no headers.
///
/// Unlike Go, it accepts any line ending, and the result of `cat a.pem b.pem` where the first file lacks its last
/// newline. Those blocks would otherwise be skipped silently.
pub fn sections(pem: &[u8]) -> impl Iterator<Item = (SectionKind, Vec<u8>)> + use<> {
    let text = String::from_utf8_lossy(pem)
        .replace('\r', "\n")
        .replace("----------BEGIN ", "-----\n-----BEGIN ");
    let plain = blocks(&text).into_iter().filter(|block| !block.headers);
    plain.filter_map(|block| Some((SectionKind::try_from(block.label.as_bytes()).ok()?, block.bytes)))
}

/// Returns the certificates of a file, without parsing them.
pub fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    sections(pem)
        .filter_map(|(kind, der)| CertificateDer::from_pem(kind, der))
        .collect()
}

/// Encodes certificates as a bundle.
pub fn encode_certificates(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| encode("CERTIFICATE", der)).collect()
}

/// Encodes one block.
pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(LINE_BYTES).map(|line| BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// Whether `pem` has an `ENCRYPTED PRIVATE KEY` or the legacy `Proc-Type` header.
pub(crate) fn is_encrypted(pem: &[u8]) -> bool {
    const ENCRYPTED: &[u8] = b"ENCRYPTED";
    pem.windows(ENCRYPTED.len()).any(|part| part == ENCRYPTED)
}

/// Returns the first private key.
pub(crate) fn private_key(pem: &[u8]) -> Option<PrivateKeyDer<'static>> {
    sections(pem).find_map(|(kind, der)| PrivateKeyDer::from_pem(kind, der))
}

/// What Go's parser ignores at the end of a line.
const BLANKS: [char; 2] = [' ', '\t'];

/// A decoded PEM block.
pub struct Block {
    pub label: String,
    pub headers: bool,
    pub bytes: Vec<u8>,
}

/// Decodes a base64 `[]byte` field as text.
pub fn decoded(base64: &str) -> String {
    BASE64.decode(base64).map(String::from_utf8_lossy_owned).unwrap_or_default()
}

/// Returns the PEM blocks in order, ignoring other text. An END line pairs with the nearest BEGIN line before it, so
/// unmatched BEGIN lines add no cost.
///
/// Go programs read the fields that are validated with this function, so it must find exactly the blocks that they
/// find.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once("\n-----END ") {
        rest = behind;
        if let Some(block) = last_block(before, behind.lines().next().unwrap_or_default()) {
            blocks.push(block);
            rest = behind.split_once('\n').map_or("", |(_, next)| next);
        }
    }
    blocks
}

/// Decodes the block at the end of `text`. `trailer` is the rest of its END line.
fn last_block(text: &str, trailer: &str) -> Option<Block> {
    let (before, block) = text.rsplit_once("-----BEGIN ")?;
    let mut lines = block.split('\n').map(|line| line.trim_suffix('\r')).peekable();
    let label = lines.next()?.trim_end_matches(BLANKS).strip_suffix("-----")?;
    let starts_line = before.is_empty() || before.ends_with('\n');
    if !starts_line || trailer.trim_end_matches(BLANKS).strip_suffix("-----")? != label {
        return None;
    }

    let headers = std::iter::from_fn(|| lines.next_if(|line| line.contains(':'))).count() > 0;
    if headers && lines.peek().is_none() {
        return None;
    }

    let encoded: String = lines.flat_map(|line| line.split([' ', '\t', '\r'])).collect();
    Some(Block {
        label: label.to_owned(),
        headers,
        bytes: BASE64.decode(encoded).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_between_other_text() {
        let text = "x\n-----BEGIN A-----\nK: v\n\nAQID\n-----END A-----\ny\n-----BEGIN B-----\n!\n-----END B-----\n-----BEGIN C-----\nBA==\n-----END C-----";
        let found: Vec<_> = blocks(text).into_iter().map(|b| (b.label, b.headers, b.bytes)).collect();
        assert_eq!(found, [("A".to_owned(), true, vec![1, 2, 3]), ("C".to_owned(), false, vec![4])]);
        assert!(blocks("-----BEGIN A-----\nAQID").is_empty());
        assert!(blocks("-----BEGIN A-----\nAQID\n-----END B-----").is_empty());
        let cut = "-----BEGIN A-----\nAQID\n-----BEGIN B-----\nBA==\n-----END B-----\n-----END A-----";
        assert_eq!(blocks(cut).iter().map(|block| block.label.as_str()).collect::<Vec<_>>(), ["B"]);
    }

    #[test]
    fn the_blocks_that_go_skips_are_skipped() {
        let block = "-----BEGIN A-----\nAQID\n-----END A-----";
        for (text, expected) in [
            (format!("# comment\n{block}\n\n{block}"), 2),
            (format!("{block} \n").replace('\n', "\r\n"), 1),
            (format!(" {block}"), 0),
            (format!("{block}{block}"), 0),
            (format!("{block}x"), 0),
            (format!("\n-----END {block}"), 1),
            (block.replace("AQ", "AQ \t"), 1),
            (block.replace("AQID", "AR=="), 1),
            (block.replace("AQID", "AQI"), 0),
            (block.replace("AQID\n", ""), 1),
            (block.replace("AQID", "K: v"), 0),
            (block.replace("AQID", "AQID\nK: v"), 0),
        ] {
            assert_eq!(blocks(&text).len(), expected, "{text:?}");
        }
    }

    #[test]
    fn certificates_are_found_among_other_content() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let other = "-----BEGIN CERTIFICATE-----\nBB\nBB\n-----END CERTIFICATE-----";
        for text in [
            format!("{one}\n{other}\n"),
            format!("{one}{other}"),
            format!("{one}\n{}\n{other}", one.replace("AAAA", "A!")),
            format!("{0}\n{one}\n{other}\n{0}", &one[..30]),
            format!("{one}  \r\n\r\n{other}").replace('\n', "\r\n"),
            format!("Bag Attributes\n    friendlyName: a\n{one}\n# the old one\n{other}\n"),
            format!("{one}\n-----BEGIN EC PARAMETERS-----\nCCCC\n-----END EC PARAMETERS-----\n{other}"),
        ] {
            let found = certificates(text.as_bytes());
            assert_eq!(encode_certificates(&found), format!("{one}\n{}\n", other.replace("B\nB", "BB")));
            assert_eq!(found, [CertificateDer::from(vec![0; 3]), vec![4, 16, 65].into()], "{text:?}");
        }
        assert!(certificates(b"").is_empty());

        let key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        assert_eq!(private_key(format!("{one}{key}").as_bytes()).unwrap().secret_der(), [0; 3]);
        for text in [key.replace("PRIVATE", "ENCRYPTED PRIVATE"), key.replace("AAAA", "Proc-Type: 4,ENCRYPTED\n\nAAAA")]
        {
            assert!(is_encrypted(text.as_bytes()), "{text}");
        }
    }
}
