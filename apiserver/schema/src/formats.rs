//! The OpenAPI string formats that kube-apiserver validates in custom resources. Mirrors kube-openapi's `strfmt`.

mod duration;
mod email;

use std::net::Ipv6Addr;
use std::sync::LazyLock;

use regex::Regex;

pub use self::duration::{parse_duration, parse_go_duration};
use crate::{names, time, url::Url};

/// Returns whether a string has a given format.
pub type FormatValidator = fn(&str) -> bool;

/// Returns the validator for a format name, or `None` if the format is not validated.
pub fn validator(format: &str) -> Option<FormatValidator> {
    Some(match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| text.len() == 24 && is_hex(text),
        "uri" => |text| text == "*" || Url::parse(text).is_ok(),
        "email" => email::is_email,
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && names::ip::parse_ip_sloppy(text).is_some(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => |text| names::ip::parse_cidr_sloppy(text).is_some(),
        "mac" => is_mac,
        "uuid" => |text| uuid_digits(text).is_some(),
        "uuid3" => |text| uuid_digits(text).is_some_and(|digits| digits[12] == b'3'),
        "uuid4" => |text| uuid_digits(text).is_some_and(|digits| digits[12] == b'4' && is_variant(digits[16])),
        "uuid5" => |text| uuid_digits(text).is_some_and(|digits| digits[12] == b'5' && is_variant(digits[16])),
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "creditcard" => is_credit_card,
        "ssn" => is_social_security_number,
        "hexcolor" => |text| {
            let digits = text.trim_prefix('#');
            matches!(digits.len(), 3 | 6) && is_hex(digits)
        },
        "rgbcolor" => is_rgb_color,
        "byte" => is_base64,
        "password" => |_| true,
        "date" => is_date,
        "duration" => |text| parse_duration(text).is_some(),
        "datetime" => is_date_time,
        "k8sshortname" => names::is_dns1123_label,
        "k8slongname" => names::is_dns1123_subdomain,
        _ => return None,
    })
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Accepts labels of letters, digits, symbols and inner dashes, followed by a top-level domain of letters. A name
/// without dots may have a dash only as its second character.
fn is_hostname(text: &str) -> bool {
    const HOSTNAME_BYTES_MAX: usize = 255;
    const LABEL_BYTES_MAX: usize = 63;
    static SHAPE: LazyLock<Regex> = LazyLock::new(|| {
        let c = r"[0-9\pL\pS]";
        Regex::new(&format!(r"^(?:{c}-?{c}*|(?:{c}(?:-*{c})*\.)+\pL\pL+)$")).expect("the pattern is valid")
    });

    text.len() <= HOSTNAME_BYTES_MAX
        && text.split('.').all(|label| label.len() <= LABEL_BYTES_MAX)
        && SHAPE.is_match(text)
}

/// Accepts 6, 8 or 20 bytes in hex: as pairs separated by colons or dashes, as groups of four separated by dots, or
/// without separators.
fn is_mac(text: &str) -> bool {
    let (separator, digits) = match text.as_bytes() {
        [_, _, b':', ..] => (':', 2),
        [_, _, b'-', ..] => ('-', 2),
        [_, _, _, _, b'.', ..] => ('.', 4),
        _ => (':', text.len()),
    };
    let parts: Vec<&str> = text.split(separator).collect();
    matches!(parts.len() * digits, 12 | 16 | 40) && parts.iter().all(|part| part.len() == digits && is_hex(part))
}

/// Returns the 32 hex digits of a UUID. Its dashes are optional.
fn uuid_digits(text: &str) -> Option<[u8; 32]> {
    let mut digits = [0; 32];
    let mut count = 0;
    let mut dash_allowed = false;

    for byte in text.bytes() {
        if byte == b'-' && dash_allowed {
            dash_allowed = false;
            continue;
        }
        if !byte.is_ascii_hexdigit() || count == digits.len() {
            return None;
        }

        digits[count] = byte;
        count += 1;
        dash_allowed = matches!(count, 8 | 12 | 16 | 20);
    }
    (count == digits.len()).then_some(digits)
}

fn is_variant(digit: u8) -> bool {
    matches!(digit.to_ascii_lowercase(), b'8' | b'9' | b'a' | b'b')
}

fn isbn_digits(text: &str) -> Vec<u8> {
    text.bytes()
        .filter(|byte| *byte != b'-' && !byte.is_ascii_whitespace())
        .collect()
}

fn is_isbn10(text: &str) -> bool {
    let digits = isbn_digits(text);
    let value = |(at, byte): (usize, &u8)| match byte {
        b'0'..=b'9' => Some(u32::from(byte - b'0')),
        b'X' if at == 9 => Some(10),
        _ => None,
    };

    let weighted = |(at, byte)| value((at, byte)).map(|digit| digit * (at as u32 + 1));
    digits.len() == 10
        && digits
            .iter()
            .enumerate()
            .map(weighted)
            .sum::<Option<u32>>()
            .is_some_and(|sum| sum.is_multiple_of(11))
}

fn is_isbn13(text: &str) -> bool {
    let digits = isbn_digits(text);
    digits.len() == 13
        && digits.iter().all(u8::is_ascii_digit)
        && digits
            .iter()
            .enumerate()
            .map(|(at, byte)| u32::from(byte - b'0') * if at % 2 == 0 { 1 } else { 3 })
            .sum::<u32>()
            .is_multiple_of(10)
}

/// Checks the issuer's prefix, the length and the Luhn checksum. Non-digits are ignored.
fn is_credit_card(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(10)).collect();
    let is_issued = matches!(
        (digits.len(), digits.as_slice()),
        (13 | 16, [4, ..])
            | (14, [3, 0, 0..=5, ..] | [3, 6 | 8, ..])
            | (15, [3, 4 | 7, ..] | [2, 1, 3, 1, ..] | [1, 8, 0, 0, ..])
            | (16, [5, 1..=5, ..] | [6, 0, 1, 1, ..] | [3 | 6, 5, ..])
    );
    if !is_issued {
        return false;
    }

    let sum: u32 = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(at, digit)| match at % 2 {
            0 => *digit,
            _ => (digit * 2) % 10 + (digit * 2) / 10,
        })
        .sum();
    sum.is_multiple_of(10)
}

/// Accepts `123-45-6789`. The dashes may be spaces.
fn is_social_security_number(text: &str) -> bool {
    has_shape(&text.replace(' ', "-"), "000-00-0000")
}

/// Returns whether `text` equals `shape`, in which a zero stands for any digit.
fn has_shape(text: &str, shape: &str) -> bool {
    text.bytes()
        .map(|byte| if byte.is_ascii_digit() { b'0' } else { byte })
        .eq(shape.bytes())
}

fn is_rgb_color(text: &str) -> bool {
    let inner = text.strip_circumfix("rgb(", ')');
    let parts: Vec<&str> = inner.unwrap_or_default().split(',').map(str::trim_ascii).collect();
    parts.len() == 3
        && parts
            .iter()
            .all(|part| part.parse::<u8>().is_ok_and(|level| level.to_string() == *part))
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/'))
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && time::Timestamp::parse(&format!("{text}T00:00:00Z")).is_ok()
}

/// Accepts more than RFC 3339: lower case, any offset, any character before the fraction, and anything after a second
/// `T`.
fn is_date_time(text: &str) -> bool {
    let mut parts = text.split(['T', 't']);
    let date = parts.next().unwrap_or_default();
    let Some((clock, rest)) = parts.next().and_then(|time| time.split_at_checked(8)) else {
        return false;
    };

    let before_offset = || rest.rsplit_once(['+', '-']).filter(|(_, offset)| has_shape(offset, "00:00"));
    let Some(fraction) = rest.strip_suffix(['Z', 'z']).or_else(|| Some(before_offset()?.0)) else {
        return false;
    };

    let digits = fraction.strip_prefix(|c| c != '\n').filter(|digits| !digits.is_empty());
    is_date(date)
        && has_shape(clock, "00:00:00")
        && clock.split(':').zip(["23", "59", "59"]).all(|(number, max)| number <= max)
        && (fraction.is_empty() || digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validators_accept_and_reject_samples() {
        for (format, good, bad) in [
            (
                "uri",
                &["http://x", "https://a.b/c?d=e", "/path", "urn:x"][..],
                &["not a uri", "", "x", "http://a b"][..],
            ),
            ("email", &["a@b", "Some One <a.b@c.org>"], &["nope", "@b", "a@", "a b@c"]),
            ("hostname", &["a", "example.com", "1.example.com", "a-b.io"], &["bad_host", "", "a..b", "-a", "a.b"]),
            ("ipv4", &["10.0.0.1"], &["::1", "10.0.0", "10.0.0.256"]),
            ("ipv4", &["::ffff:10.0.0.1", "010.0.0.1"], &["::ffff:a00:1"]),
            (
                "email",
                &["\"a b\"@c", "a@[10.0.0.1]", "a@[IPv6:::1]", "a@b (c (d))", "team: a@b;"],
                &["a,b <c@d>", "a@b (", "a@b\n"],
            ),
            ("hostname", &["a-", "a+b", "é.example"], &["ab-c", "10.0.0.10", "a.b1"]),
            ("mac", &["00005e005301"], &["00005e00530"]),
            ("creditcard", &["3400 000000 00009"], &["1000 0000 0000 0008"]),
            ("rgbcolor", &[], &["rgb(01,0,0)", "rgb(+1,0,0)"]),
            ("date-time", &["2024-01-01T00:00:00+99:99"], &["2024-01-01T0:00:00.0Z", "2024-01-01T24:00:00Z"]),
            (
                "uri",
                &["*", "db://a:1,b:2", "http://[::1]"],
                &["http://a b@c", "http://[a]", "http://%41", "http://a:1:2"],
            ),
            ("ipv6", &["::1"], &["10.0.0.1"]),
            ("cidr", &["10.0.0.0/8", "::/0"], &["10.0.0.0", "10.0.0.0/33"]),
            ("mac", &["00:00:5e:00:53:01", "0000.5e00.5301"], &["00:00:5e:00:53", "x"]),
            ("uuid", &["01234567-89ab-cdef-0123-456789abcdef", "0123456789abcdef0123456789ABCDEF"], &["zz", "-"]),
            ("uuid4", &["f47ac10b-58cc-4372-a567-0e02b2c3d479"], &["f47ac10b-58cc-3372-a567-0e02b2c3d479"]),
            ("isbn", &["0321751043", "978-0321751041"], &["0321751044", "978-0321751042"]),
            ("creditcard", &["4012 8888 8888 1881"], &["4012 8888 8888 1882", "1"]),
            ("ssn", &["123-45-6789", "123 45 6789"], &["123456789", "12-45-6789", "123-45-678a"]),
            ("hexcolor", &["#FFFFFF", "abc"], &["#FFFF", "#GGGGGG"]),
            ("rgbcolor", &["rgb(255, 0,1)"], &["rgb(256,0,1)", "rgb(1,2)"]),
            ("byte", &["aGk="], &["***", "", "aGk", "a==="]),
            ("date", &["2024-01-31"], &["2024-02-31", "2024-1-1"]),
            ("date-time", &["2024-01-01T00:00:00Z", "2024-01-01t00:00:00.5+01:00"], &["yesterday", "2024-01-01"]),
            ("duration", &["5m", "1h30m", "22 ns", "3 days", "2 seconds"], &["", "5 parsecs", "m"]),
            ("k8s-short-name", &["a-b"], &["Bad_", "a.b"]),
            ("k8s-long-name", &["a-b.c"], &["Bad_"]),
        ] {
            let check = validator(format).unwrap();
            good.iter().for_each(|text| assert!(check(text), "{format}: {text:?}"));
            bad.iter().for_each(|text| assert!(!check(text), "{format}: {text:?}"));
        }
        assert!(validator("int32").is_none() && validator("quantity").is_none());
    }
}
