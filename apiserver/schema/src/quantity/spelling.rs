//! Preserves the original text of the quantities that Go prints as written.

use super::{NANO, QuantityParts, Radix};

/// The original text of a quantity. Empty if the canonical form is printed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spelling {
    length: u8,
    bytes: [u8; SPELLING_BYTES_MAX],
}

/// Longer texts can only be due to leading zeros. They are stored verbatim ([`super::Quantity::print`]) but are
/// canonical in messages.
const SPELLING_BYTES_MAX: usize = 31;

impl Spelling {
    pub const CANONICAL: Spelling = Spelling { length: 0, bytes: [0; SPELLING_BYTES_MAX] };

    pub fn new(text: &str) -> Self {
        let mut spelling = Spelling::CANONICAL;
        if let Some(bytes) = spelling.bytes.get_mut(..text.len()) {
            bytes.copy_from_slice(text.as_bytes());
            spelling.length = text.len() as u8;
        }
        spelling
    }

    pub fn text(&self) -> Option<&str> {
        let written = &self.bytes[..usize::from(self.length)];
        std::str::from_utf8(written).ok().filter(|text| !text.is_empty())
    }
}

impl QuantityParts<'_> {
    /// Returns whether Go prints the quantity as written. Its fast parser for short numbers checks only the last digits
    /// for canonical form.
    pub fn keeps_spelling(&self, radix: Radix, exponent: i64) -> bool {
        /// Maximum number of digits of a decimal quantity that always fits an `i64`.
        const DECIMAL_DIGITS_MAX: usize = 18;
        /// Maximum number of decimal digits of a binary quantity, including those that its suffix contributes.
        const BINARY_DIGITS_MAX: i64 = 14;

        let whole = self.whole.trim_start_matches('0');
        // Go substitutes a zero for an empty integer part, which is not canonical.
        if whole.is_empty() {
            return false;
        }

        match radix {
            Radix::Ten => {
                let fraction = self.fraction.len();
                let scale = exponent - fraction as i64;
                let zeros = whole
                    .bytes()
                    .chain(self.fraction.bytes())
                    .rev()
                    .take_while(|digit| *digit == b'0');
                whole.len() + fraction <= DECIMAL_DIGITS_MAX
                    && scale >= i64::from(NANO)
                    && scale % 3 == 0
                    && zeros.take(3).count() < 3
            }
            Radix::Two => {
                let fits = whole.len() as i64 + exponent * 3 / 10 <= BINARY_DIGITS_MAX;
                self.fraction.is_empty() && fits && whole.parse::<i64>().is_ok_and(|number| number % 8 != 0)
            }
        }
    }
}
