//! Recognizes one address of RFC 5322, as Go's `mail.ParseAddress` does.
//!
//! Each function consumes one production from the start of a text and returns the rest.

use std::net::IpAddr;

pub(super) fn is_email(text: &str) -> bool {
    mailbox(text)
        .or_else(|| group_of_one(text))
        .and_then(comments)
        .is_some_and(str::is_empty)
}

/// `team: a@b;`
fn group_of_one(text: &str) -> Option<&str> {
    comments(mailbox(phrase(text)?.strip_prefix(':')?)?)?.strip_prefix(';')
}

/// `a@b`, `<a@b>` or `Name <a@b>`.
fn mailbox(text: &str) -> Option<&str> {
    addr_spec(text).or_else(|| addr_spec(phrase(text).unwrap_or(spaces(text)).strip_prefix('<')?)?.strip_prefix('>'))
}

fn addr_spec(text: &str) -> Option<&str> {
    let local = spaces(text);
    let rest = match quoted_string(local) {
        Some(rest) if !local.starts_with("\"\"") => rest,
        _ => dot_atom(local)?,
    };
    let domain = spaces(rest.strip_prefix('@')?);
    match domain.strip_prefix('[').and_then(|literal| literal.split_once(']')) {
        // Go 1.27 requires the tag for IPv6, and earlier versions reject it. A stored value stays valid with both.
        Some((address, rest)) => address
            .strip_prefix("IPv6:")
            .unwrap_or(address)
            .parse::<IpAddr>()
            .is_ok()
            .then_some(rest),
        None => dot_atom(domain),
    }
}

fn phrase(text: &str) -> Option<&str> {
    let mut rest = word(spaces(text))?;
    while let Some(after) = word(rest) {
        rest = after;
    }
    Some(rest)
}

fn word(text: &str) -> Option<&str> {
    comments(quoted_string(text).or_else(|| atom(text))?)
}

fn dot_atom(text: &str) -> Option<&str> {
    atom(text).filter(|rest| !text[..text.len() - rest.len()].split('.').any(str::is_empty))
}

fn atom(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches(|c: char| !c.is_ascii_control() && !r#" ()<>[]:;@\,""#.contains(c));
    (rest.len() < text.len()).then_some(rest)
}

fn quoted_string(text: &str) -> Option<&str> {
    let mut chars = text.strip_prefix('"')?.chars();
    loop {
        let c = match chars.next()? {
            '"' => return Some(chars.as_str()),
            '\\' => chars.next()?,
            c => c,
        };
        if c.is_ascii_control() && c != '\t' {
            return None;
        }
    }
}

/// Spaces and comments in parentheses, which may be nested.
fn comments(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    let mut depth = 0_usize;
    while depth > 0 || chars.as_str().starts_with([' ', '\t', '(']) {
        match chars.next()? {
            '(' => depth += 1,
            ')' => depth -= 1,
            '\\' => _ = chars.next(),
            _ => {}
        }
    }
    Some(chars.as_str())
}

fn spaces(text: &str) -> &str {
    text.trim_start_matches([' ', '\t'])
}
