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
