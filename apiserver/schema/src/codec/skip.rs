//! Finds the end of a list or map in JSON that is known to be valid, eight bytes at a time.

const ONES: u64 = 0x0101_0101_0101_0101;

/// Returns the length of the list or map at the start of `json`, or `None` if it does not end.
pub(super) fn container_len(json: &[u8]) -> Option<usize> {
    let (mut at, mut depth, mut in_string) = (1, 1, false);
    loop {
        while let Some(word) = json.get(at..).and_then(<[u8]>::first_chunk) {
            let word = u64::from_le_bytes(*word);
            // The multiplication gives each byte the number of quotes up to it.
            let strings = (bytes_equal(word, b'"').wrapping_mul(ONES) ^ (ONES * u64::from(in_string))) & ONES;
            // The bit 0x20 is all that distinguishes brackets from braces.
            let count = |brace| (bytes_equal(word | (ONES * 0x20), brace) & !strings).wrapping_mul(ONES) >> 56;
            let closed = count(b'}');
            if closed >= depth || bytes_equal(word, b'\\') != 0 {
                break;
            }
            (at, depth, in_string) = (at + 8, depth + count(b'{') - closed, strings >> 56 != 0);
        }
        let word_end = at + 8;
        while at < word_end {
            match (json.get(at)?, in_string) {
                (b'"', _) => in_string = !in_string,
                (b'\\', _) => at += 1,
                (b'{' | b'[', false) => depth += 1,
                (b'}' | b']', false) if depth == 1 => return Some(at + 1),
                (b'}' | b']', false) => depth -= 1,
                _ => {}
            }
            at += 1;
        }
    }
}

/// Returns the length of a prefix that has no quote, backslash or control character. Up to seven more bytes may have
/// none.
#[inline]
pub(super) fn plain_string_len(bytes: &[u8]) -> usize {
    let mut len = 0;
    for word in bytes.as_chunks().0 {
        let word = u64::from_le_bytes(*word);
        let ends = bytes_equal(word, b'"') | bytes_equal(word, b'\\') | bytes_equal(word & (ONES * 0xe0), 0);
        if ends != 0 {
            return len + ends.trailing_zeros() as usize / 8;
        }
        len += 8;
    }
    len
}

/// Returns a word in which each byte is 1 if it equals `byte`, and otherwise 0.
#[inline]
fn bytes_equal(word: u64, byte: u8) -> u64 {
    const LOW_BITS: u64 = ONES * 0x7f;
    let difference = word ^ (ONES * u64::from(byte));
    !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS) >> 7
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_at_every_alignment() {
        let values =
            [r#""}]""#, r#""\\""#, r#""\"{[""#, r#""é\\\"]""#, "[[[[[[[[[[]]]]]]]]]]", r#"{"a":{"b":[{}]}}"#, "1"];
        for padding in 0..20 {
            for first in values {
                for second in values {
                    let json = format!(r#"{{"{}":[{first},{second}],"z":{first}}}"#, "k".repeat(padding));
                    assert_eq!(container_len(json.as_bytes()), Some(json.len()), "{json}");
                    assert_eq!(container_len(format!("{json},[{json}]}}").as_bytes()), Some(json.len()), "{json}");
                    assert_eq!(container_len(&json.as_bytes()[..json.len() - 1]), None, "{json}");
                }
            }
        }
    }

    #[test]
    fn a_plain_string_ends_before_a_special_byte() {
        for special in [b'"', b'\\', 0, 0x1f] {
            for len in 0..20 {
                let bytes = [&b" !#\x7f\xc3\xa9[]\xa2\xdc\x80abcdefghi"[..len], &[special], b"12345678"].concat();
                assert_eq!(plain_string_len(&bytes), len);
            }
        }
    }
}
