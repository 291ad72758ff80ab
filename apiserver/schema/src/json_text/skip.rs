//! Finds the ends of lists and maps in JSON that is known to be valid, eight bytes at a time.

use std::ops::Range;

const ONES: u64 = 0x0101_0101_0101_0101;
/// The rest of such a string is scanned in larger steps.
const LONG_STRING_BYTES: usize = 128;

/// Returns the length of the list or map at the start of `json`, or `None` if it does not end.
pub(crate) fn container_len(json: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let end = find_bracket(json, |_, opens| {
        depth = if opens { depth + 1 } else { depth.saturating_sub(1) };
        depth == 0
    });
    end.map(|end| end + 1)
}

/// Returns how deeply the lists and maps of `json` are nested.
pub(crate) fn depth(json: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    find_bracket(json, |_, opens| {
        depth = if opens { depth + 1 } else { depth.saturating_sub(1) };
        deepest = deepest.max(depth);
        false
    });
    deepest
}

/// Returns the lists and maps of at least `len_min` bytes down to a depth of `depth_max`, ordered by their start.
pub(super) fn large_containers(json: &[u8], len_min: usize, depth_max: usize) -> Vec<Range<u32>> {
    let mut found = Vec::new();
    let mut starts = vec![0; depth_max + 1];
    let mut depth = 0_usize;
    find_bracket(json, |at, opens| {
        if opens {
            starts.get_mut(depth).into_iter().for_each(|start| *start = at);
            depth += 1;
        } else {
            depth = depth.saturating_sub(1);
            let start = starts.get(depth).filter(|start| at + 1 - **start >= len_min);
            found.extend(start.map(|start| *start as u32..at as u32 + 1));
        }
        false
    });
    found.sort_unstable_by_key(|range| range.start);
    found
}

/// Calls `found` with the offset of each bracket or brace outside strings, and with whether it opens, until it returns
/// true. Returns that offset.
#[inline]
fn find_bracket(json: &[u8], mut found: impl FnMut(usize, bool) -> bool) -> Option<usize> {
    let (words, rest) = json.as_chunks();
    let mut last = [b' '; 8];
    last[..rest.len()].copy_from_slice(rest);

    // Each is 1 if the previous word ended within a string, or with a backslash that escapes the next byte.
    let mut in_string = 0;
    let mut escaping = 0;
    for (index, word) in words.iter().chain([&last]).enumerate() {
        let word = u64::from_le_bytes(*word);
        let mut backslashes = bytes_equal(word, b'\\') & !escaping;
        if backslashes & (backslashes << 8) != 0 {
            (0..7).for_each(|byte| backslashes &= !((backslashes & (1 << (8 * byte))) << 8));
        }

        let quotes = bytes_equal(word, b'"') & !(backslashes << 8 | escaping);
        // The multiplication gives each byte the number of quotes up to it.
        let strings = (quotes ^ in_string).wrapping_mul(ONES) & ONES;
        in_string = strings >> 56;
        escaping = backslashes >> 56;

        // The bit 0x20 is all that distinguishes brackets from braces.
        let braces = word | (ONES * 0x20);
        let opens = bytes_equal(braces, b'{');
        let mut brackets = (opens | bytes_equal(braces, b'}')) & !strings;
        while brackets != 0 {
            let bit = brackets.trailing_zeros();
            let at = 8 * index + bit as usize / 8;
            if found(at, opens >> bit & 1 == 1) {
                return Some(at);
            }
            brackets &= brackets - 1;
        }
    }
    None
}

/// Returns the length of a prefix that has no quote, backslash or control character. Up to seven more bytes may have
/// none.
#[inline]
pub(super) fn plain_string_len(bytes: &[u8]) -> usize {
    let mut len = 0;
    while let Some(word) = bytes[len..].first_chunk() {
        let word = u64::from_le_bytes(*word);
        let ends = bytes_equal(word, b'"') | bytes_equal(word, b'\\') | bytes_equal(word & (ONES * 0xe0), 0);
        if ends != 0 {
            return len + ends.trailing_zeros() as usize / 8;
        }

        len += 8;
        if len == LONG_STRING_BYTES {
            len += plain_prefix_len(&bytes[len..], |byte| (byte < 0x20) | (byte == b'"') | (byte == b'\\'));
        }
    }
    len
}

/// Returns the length of a prefix without `special` bytes, in whole blocks. `special` must combine comparisons with
/// `|`, because `||` and `matches!` become branches, which are 40 times slower on random text than vector instructions.
#[inline]
pub(crate) fn plain_prefix_len(bytes: &[u8], special: impl Fn(u8) -> bool) -> usize {
    const BLOCK: usize = 16;
    let blocks = bytes.as_chunks::<BLOCK>().0.iter();
    BLOCK
        * blocks
            .take_while(|block| block.map(|byte| u8::from(special(byte))) == [0; BLOCK])
            .count()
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
        let values = [
            r#""}]""#,
            r#""\\""#,
            r#""\\\\\\\\\\\"]""#,
            r#""\"{[""#,
            r#""é\\\"]""#,
            "[[[[[[[[[[]]]]]]]]]]",
            r#"{"a":{"b":[{}]}}"#,
            "1",
        ];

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
    fn only_large_and_shallow_containers_are_listed() {
        let json = br#"{"a":[[1,2,3],[]],"b":"[[[[[[[","c":{"d":{"e":[1,2,3]}}}"#;
        let listed = large_containers(json, 7, 2)
            .into_iter()
            .map(|range| &json[range.start as usize..range.end as usize]);
        let expected: [&[u8]; 5] = [json, b"[[1,2,3],[]]", b"[1,2,3]", br#"{"d":{"e":[1,2,3]}}"#, br#"{"e":[1,2,3]}"#];
        assert!(listed.eq(expected));
        assert_eq!(depth(json), 4);
    }

    #[test]
    fn a_plain_string_ends_before_a_special_byte() {
        for special in [b'"', b'\\', 0, 0x1f] {
            for len in 0..200 {
                let bytes =
                    [&b" !#\x7f\xc3\xa9[]\xa2\xdc\x80abcdefghi".repeat(10)[..len], &[special], b"12345678"].concat();
                assert_eq!(plain_string_len(&bytes), len);
            }
        }
    }
}
