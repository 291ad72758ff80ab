//! Reads quantities from objects.

use kuorum_schema::Value;
use kuorum_schema::quantity::Quantity;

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

/// Returns whether a quantity is a fraction once it is rounded to thousandths. Upstream: `isIntegerResourceValue`.
pub fn is_fractional(quantity: Quantity) -> bool {
    quantity.round_up(-3) != quantity.round_up(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_of_any_size_is_no_fraction() {
        for text in ["0", "3", "0.9999", "9e15", "1e16", "10E", "1e30", "9223372036854775807", "8Pi", "1Ei"] {
            assert!(!is_fractional(parse_quantity(text).unwrap()), "{text}");
        }
        for text in ["1n", "-1500m"] {
            assert!(is_fractional(parse_quantity(text).unwrap()), "{text}");
        }
    }
}
