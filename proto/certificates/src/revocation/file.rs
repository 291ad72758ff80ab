//! Splits a file into its revocation lists.
//!
//! Other PEM readers skip what they do not understand. That is safe for CAs, where it trusts less, but here it would
//! trust more. So only comments, certificates and keys are skipped.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::error::RevocationListError;
use super::list::Crl;

pub const PEM_LABEL: &str = "X509 CRL";
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Encoders wrap Base64 at 60 characters or more, and words are shorter.
const BASE64_LINE_CHARS_MIN: usize = 60;

/// Returns the lists of a file, of which there is at least one.
pub fn parse(content: &[u8]) -> Result<Vec<Crl>, RevocationListError> {
    if Crl::parse_first(content).is_ok() {
        parse_der(content)
    } else {
        parse_pem(&String::from_utf8_lossy(content))
    }
}

fn parse_der(mut der: &[u8]) -> Result<Vec<Crl>, RevocationListError> {
    let mut lists = Vec::new();
    loop {
        let (list, rest) = Crl::parse_first(der)?;
        lists.push(list);
        der = rest.trim_ascii_start();
        if der.is_empty() {
            return Ok(lists);
        }
    }
}

/// A block may begin within a line, as after a byte order mark or a file without its final newline.
fn parse_pem(mut text: &str) -> Result<Vec<Crl>, RevocationListError> {
    let mut lists = Vec::new();
    while let Some((comment, block)) = text.split_once(BEGIN) {
        check_comment(comment)?;
        let (label, block) = block.split_once(DASHES).ok_or(RevocationListError::Damaged)?;
        let (body, rest) = block
            .split_once(&format!("{END}{label}{DASHES}"))
            .ok_or(RevocationListError::Damaged)?;
        lists.extend(parse_block(label, body)?);
        text = rest;
    }

    if lists.is_empty() {
        return Err(RevocationListError::NoList);
    }
    check_comment(text)?;
    Ok(lists)
}

fn parse_block(label: &str, body: &str) -> Result<Vec<Crl>, RevocationListError> {
    // Other blocks are decoded too, because one that is cut short could enclose a list.
    let base64: String = body.split_ascii_whitespace().collect();
    let der = STANDARD.decode(base64).map_err(|_| RevocationListError::Damaged)?;

    if label == PEM_LABEL {
        parse_der(&der)
    } else if label.ends_with("CERTIFICATE") || label.ends_with(" KEY") {
        Ok(Vec::new())
    } else {
        Err(RevocationListError::Damaged)
    }
}

/// Accepts text between blocks, such as that of `openssl crl -text`, unless a list could be in it.
fn check_comment(text: &str) -> Result<(), RevocationListError> {
    if text.contains(END) {
        return Err(RevocationListError::Damaged);
    }

    let is_binary = text.bytes().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/');
    // The Base64 of a DER sequence begins with M, which no hexadecimal fingerprint has.
    let has_base64 = words.any(|word| word.find('M').is_some_and(|at| word.len() - at >= BASE64_LINE_CHARS_MIN));
    if is_binary || has_base64 {
        Err(RevocationListError::MixedEncodings)
    } else {
        Ok(())
    }
}
