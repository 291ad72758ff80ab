//! PEM parsing. [`sections`] reads the server's files and fails on a malformed section. [`blocks`] reads fields of API
//! objects and skips malformed blocks, like Go's `pem.Decode`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::{PemObject, SectionKind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// Returns all sections of a known kind, skipping any text between them.
///
/// # Errors
///
/// Fails if a section is unterminated or is not valid base64.
pub fn sections(pem: &[u8]) -> Result<Vec<(SectionKind, Vec<u8>)>, String> {
    let all = <(SectionKind, Vec<u8>)>::pem_slice_iter(&separate_sections(pem)).collect::<Result<Vec<_>, _>>();
    all.map_err(|error| error.to_string())
}

/// Inserts the newline that is missing after `cat a.pem b.pem` if the first file has no trailing newline. The second
/// section would otherwise be skipped silently.
fn separate_sections(pem: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(pem.len() + 1);
    for (offset, byte) in pem.iter().enumerate() {
        if *byte == b'-' && pem[offset..].starts_with(b"-----BEGIN ") && pem[..offset].ends_with(b"-----") {
            out.push(b'\n');
        }
        out.push(*byte);
    }
    out
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(sections(pem)?.into_iter().filter_map(|(kind, der)| CertificateDer::from_pem(kind, der)).collect())
}

/// Returns the first private key.
pub(crate) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    const ENCRYPTED: &[u8] = b"ENCRYPTED";
    // Matches `ENCRYPTED PRIVATE KEY` and the legacy `Proc-Type` header.
    if pem.windows(ENCRYPTED.len()).any(|part| part == ENCRYPTED) {
        return Err("is encrypted, and a server cannot ask for the passphrase".to_owned());
    }
    let key = sections(pem)?.into_iter().find_map(|(kind, der)| PrivateKeyDer::from_pem(kind, der));
    key.ok_or_else(|| "not found in the file".to_owned())
}

/// What Go's parser ignores at the ends of a line.
const BLANKS: [char; 3] = [' ', '\t', '\r'];

/// A decoded PEM block.
pub struct Block {
    pub label: String,
    pub headers: bool,
    pub bytes: Vec<u8>,
}

/// Decodes a base64 `[]byte` field as text.
pub fn decoded(base64: &str) -> String {
    STANDARD.decode(base64).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// Returns the PEM blocks in order, ignoring other text. An END line pairs with the nearest BEGIN line before it, so
/// unmatched BEGIN lines add no cost.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once("-----END ") {
        rest = behind;
        let Some((_, block)) = before.rsplit_once("-----BEGIN ") else { continue };
        let Some((label, inside)) = block.split_once("-----") else { continue };
        let is_end = behind.strip_prefix(label).is_some_and(|behind| behind.starts_with("-----"));
        if !is_end || label.contains('\n') {
            continue;
        }
        let lines = || inside.lines().map(|line| line.trim_matches(BLANKS)).filter(|line| !line.is_empty());
        let headers = lines().any(|line| line.contains(':'));
        let encoded: String = lines().filter(|line| !line.contains(':')).collect();
        if let Ok(bytes) = STANDARD.decode(encoded) {
            blocks.push(Block { label: label.to_owned(), headers, bytes });
        }
    }
    blocks
}

/// Whether every PEM parser finds the same `blocks` in `text`. Parsers differ in the malformed blocks that they skip, so
/// each BEGIN and END marker must belong to one of the blocks, and have a line to itself.
pub fn is_unambiguous(text: &str, blocks: &[Block]) -> bool {
    let markers = text.lines().filter(|line| line.contains("-----BEGIN ") || line.contains("-----END "));
    let expected =
        blocks.iter().flat_map(|block| ["BEGIN", "END"].map(|end| format!("-----{end} {}-----", block.label)));
    expected.eq(markers.map(|line| line.trim_end_matches(BLANKS)))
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
    fn text_is_ambiguous_if_a_parser_could_skip_or_find_a_block() {
        let block = "-----BEGIN A-----\nAQID\n-----END A-----";
        for (text, expected) in [
            (format!("# comment\n{block}\n\n{block}"), true),
            (format!("{block} \n").replace('\n', "\r\n"), true),
            (format!(" {block}"), false),
            (format!("{block}{block}"), false),
            (format!("{block}x"), false),
            (format!("{}\n{block}", block.replace("AQ", "AQ ")), false),
            (format!("{block}\n-----BEGIN A-----\n"), false),
        ] {
            assert_eq!(is_unambiguous(&text, &blocks(&text)), expected, "{text:?}");
        }
    }

    #[test]
    fn certificates_are_found_among_other_content() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let other = "-----BEGIN CERTIFICATE-----\nBB\nBB\n-----END CERTIFICATE-----";
        for text in [
            format!("{one}\n{other}\n"),
            format!("{one}{other}"),
            format!("{one}  \r\n\r\n{other}").replace('\n', "\r\n"),
            format!("Bag Attributes\n    friendlyName: a\n{one}\n# the old one\n{other}\n"),
            format!("{one}\n-----BEGIN EC PARAMETERS-----\nCCCC\n-----END EC PARAMETERS-----\n{other}"),
        ] {
            let found = certificates(text.as_bytes()).unwrap();
            assert_eq!(found, [CertificateDer::from(vec![0; 3]), vec![4, 16, 65].into()], "{text:?}");
        }
        assert!(certificates(b"").unwrap().is_empty());
        assert!(certificates(&one.as_bytes()[..40]).is_err(), "a certificate without an end");
        let key = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        assert_eq!(private_key(format!("{one}{key}").as_bytes()).unwrap().secret_der(), [0; 3]);
        for text in [key.replace("PRIVATE", "ENCRYPTED PRIVATE"), key.replace("AAAA", "Proc-Type: 4,ENCRYPTED\n\nAAAA")]
        {
            assert!(private_key(text.as_bytes()).unwrap_err().contains("passphrase"), "{text}");
        }
    }
}
