//! Reads quantities from objects.

use kuorum_schema::Value;
use kuorum_schema::quantity::{Format, Quantity};

/// Parses a quantity. Invalid ones, which the decoder rejects, yield `None`.
pub fn quantity(value: &Value) -> Option<Quantity> {
    match value {
        Value::String(text) => Quantity::parse(text).ok(),
        Value::Number(number) => Quantity::parse(&number.to_string()).ok(),
        _ => None,
    }
}

/// Like [`quantity`], for the text that a typed accessor returns.
pub fn parse_quantity(text: &str) -> Option<Quantity> {
    Quantity::parse(text).ok()
}

/// Returns whether kube-apiserver takes a quantity for a fraction. Upstream: `MilliValue() % 1000 != 0`.
///
/// Above 9.2 * 10^15, Go's thousandths overflow: to zero with a large decimal exponent, and otherwise by wrapping.
pub fn is_fractional(quantity: Quantity) -> bool {
    match quantity.as_i64() {
        Some(whole) if quantity.format() != Format::BinarySi && whole % 1_000_000_000 == 0 => false,
        Some(whole) => whole.wrapping_mul(1000) % 1000 != 0,
        None => quantity.round_up(-3) != quantity.round_up(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_integers_are_fractions_only_where_go_wraps() {
        for text in ["0", "3", "0.9999", "9e15", "1e16", "10E", "1e30", "9223372036854775807", "8Pi"] {
            assert!(!is_fractional(parse_quantity(text).unwrap()), "{text}");
        }
        for text in ["1n", "-1500m", "1Ei"] {
            assert!(is_fractional(parse_quantity(text).unwrap()), "{text}");
        }
    }
}
