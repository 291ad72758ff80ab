//! Parsing of a Job's completion index lists, such as `0,2-4`.

use kuorum_schema::patch::gofmt::quote;

/// Validates an index list and returns the number of indexes in it. Upstream: `validateIndexesFormat`.
pub fn count(text: &str, completions: i64) -> Result<i64, String> {
    let mut total = 0;
    let mut previous: Option<i64> = None;
    if text.is_empty() {
        return Ok(0);
    }

    for part in text.split(',') {
        let (first, last) = parse_interval(part, completions)?;
        if let Some(previous) = previous.filter(|previous| *previous >= first) {
            return Err(not_increasing(previous, first));
        }
        total += last - first + 1;
        previous = Some(last);
    }
    Ok(total)
}

/// Returns an index that is in both lists. Malformed intervals are skipped, because [`count`] reports them.
pub fn find_overlap(one: &str, other: &str, completions: i64) -> Option<i64> {
    let intervals = |text: &str| -> Vec<(i64, i64)> {
        text.split(',')
            .filter_map(|part| parse_interval(part, completions).ok())
            .collect()
    };
    let one = intervals(one);
    let other = intervals(other);
    let mut i = 0;
    let mut j = 0;

    while let (Some(a), Some(b)) = (one.get(i), other.get(j)) {
        if a.0 <= b.1 && b.0 <= a.1 {
            return Some(a.0.max(b.0));
        }
        if a.0 <= b.0 { i += 1 } else { j += 1 }
    }
    None
}

/// Parses `3` or `2-4` into its first and last index. Upstream: `parseIndexInterval`.
fn parse_interval(text: &str, completions: i64) -> Result<(i64, i64), String> {
    let index = |text: &str| -> Result<i64, String> {
        let number: i64 = text
            .parse()
            .map_err(|_| format!("cannot convert string to integer for index: {}", quote(text)))?;
        if number >= completions {
            Err(format!("too large index: {}", quote(text)))
        } else {
            Ok(number)
        }
    };

    match text.split_once('-') {
        None => index(text).map(|only| (only, only)),
        Some((_, rest)) if rest.contains('-') => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quote(text)
        )),
        Some((first, last)) => {
            let first = index(first)?;
            let last = index(last)?;
            if first >= last {
                Err(not_increasing(first, last))
            } else {
                Ok((first, last))
            }
        }
    }
}

fn not_increasing(previous: i64, current: i64) -> String {
    format!("non-increasing order, previous: {previous}, current: {current}")
}

#[cfg(test)]
mod tests {
    use super::{count, find_overlap};

    #[test]
    fn counts_increasing_indexes() {
        for (text, expected) in [
            ("", Ok(0)),
            ("0,2-4", Ok(4)),
            ("3-1", Err("non-increasing order, previous: 3, current: 1")),
            ("2-4,4", Err("non-increasing order, previous: 4, current: 4")),
            ("1-5", Err("too large index: \"5\"")),
            ("1-", Err("cannot convert string to integer for index: \"\"")),
        ] {
            assert_eq!(count(text, 5), expected.map_err(str::to_owned), "{text}");
        }
    }

    #[test]
    fn finds_overlapping_indexes() {
        assert_eq!(find_overlap("0-2,5", "3,5-6", 10), Some(5));
        assert_eq!(find_overlap("0-2,5", "x,3-4,6", 10), None);
        assert_eq!(find_overlap("", "1", 10), None);
    }
}
