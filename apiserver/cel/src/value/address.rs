//! Parses IP addresses like Go's `netip`, with its error messages.

use std::net::IpAddr;

use kuorum_schema::gofmt::quote;

/// Reads an address without a zone.
pub fn parse(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| go_error(text))
}

fn go_error(text: &str) -> String {
    let result = match text.find(['.', ':']).map(|at| text.as_bytes()[at]) {
        Some(b'.') => check_v4(text),
        Some(_) => check_v6(text),
        None => Err(("unable to parse IP", "")),
    };
    match result.err().unwrap_or(("unable to parse IP", "")) {
        (reason, "") => format!("ParseAddr({}): {reason}", quote(text)),
        (reason, at) => format!("ParseAddr({}): {reason} (at {})", quote(text), quote(at)),
    }
}

/// On failure, the reason and the input from the point of the error.
type SyntaxResult<'t> = Result<(), (&'static str, &'t str)>;

fn check_v4(text: &str) -> SyntaxResult<'_> {
    let mut value = 0u32;
    let mut digits = 0;
    let mut dots = 0;
    let mut before = '.';

    for (at, c) in text.char_indices() {
        match c {
            '0'..='9' => {
                if digits == 1 && value == 0 {
                    return Err(("IPv4 field has octet with leading zero", ""));
                }

                value = value * 10 + (c as u32 - '0' as u32);
                digits += 1;
                if value > 255 {
                    return Err(("IPv4 field has value >255", ""));
                }
            }
            '.' if before == '.' || at + 1 == text.len() => {
                return Err(("IPv4 field must have at least one digit", &text[at..]));
            }
            '.' if dots == 3 => return Err(("IPv4 address too long", "")),
            '.' => (value, digits, dots) = (0, 0, dots + 1),
            _ => return Err(("unexpected character", &text[at..])),
        }
        before = c;
    }
    if dots < 3 { Err(("IPv4 address too short", "")) } else { Ok(()) }
}

fn check_v6(text: &str) -> SyntaxResult<'_> {
    let (mut rest, mut shortened) = text.strip_prefix("::").map_or((text, false), |rest| (rest, true));
    let mut bytes = 0;
    while bytes < 16 && !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_hexdigit).count();
        if digits > 4 {
            return Err(("each group must have 4 or less digits", rest));
        }
        if digits == 0 {
            return Err(("each colon-separated field must have at least one digit", rest));
        }

        if rest[digits..].starts_with('.') {
            if !shortened && bytes != 12 {
                return Err(("embedded IPv4 address must replace the final 2 fields of the address", rest));
            }
            if bytes > 12 {
                return Err(("too many hex fields to fit an embedded IPv4 at the end of the address", rest));
            }

            check_v4(rest)?;
            rest = "";
            bytes += 4;
            break;
        }

        rest = &rest[digits..];
        bytes += 2;
        let Some(after) = rest.strip_prefix(':') else {
            if rest.is_empty() {
                break;
            }
            return Err(("unexpected character, want colon", rest));
        };
        if after.is_empty() {
            return Err(("colon must be followed by more characters", rest));
        }

        rest = after;
        if let Some(after) = rest.strip_prefix(':') {
            if shortened {
                return Err(("multiple :: in address", rest));
            }
            rest = after;
            shortened = true;
        }
    }

    match (rest, bytes, shortened) {
        ("", 16, true) => Err(("the :: must expand to at least one field of zeros", "")),
        ("", 16, false) | ("", _, true) => Ok(()),
        ("", ..) => Err(("address string too short", "")),
        _ => Err(("trailing garbage after address", rest)),
    }
}
