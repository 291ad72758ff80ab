//! Suggests declared names for a misspelled one, as cel-go does from 0.33 on. Upstream: `Catalog.Find`.

/// The most names in one hint.
const SUGGESTIONS_MAX: usize = 2;

/// Returns the hint that follows the error, or `None` if no name is similar, or if `name` is merely misused.
pub fn hint<'a>(name: &str, declared: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut declared = Vec::from_iter(declared.filter(|other| other.contains('.') == name.contains('.')));
    if declared.contains(&name) {
        return None;
    }
    declared.sort_unstable_by_key(|other| (other.len(), *other));
    declared.dedup();

    let distances = Vec::from_iter(declared.iter().map(|other| distance(name, other)));
    let nearest = distances.iter().flatten().min();
    let is_suggested = |(other, distance): &(&str, &Option<usize>)| match nearest {
        Some(_) => distance.as_ref() == nearest,
        None => name.len() >= 2 && other.starts_with(name),
    };

    let suggested = declared.into_iter().zip(&distances).filter(is_suggested).take(SUGGESTIONS_MAX);
    let quoted = Vec::from_iter(suggested.map(|(other, _)| format!("'{other}'")));
    (!quoted.is_empty()).then(|| format!(" (did you mean {}?)", quoted.join(" or ")))
}

/// Returns the number of edits between two names, if they are similar. Names are ASCII.
fn distance(name: &str, other: &str) -> Option<usize> {
    let most = match name.len() {
        ..=3 => 1,
        4..=8 => 2,
        length => length / 3,
    };
    // This also bounds the work for a very long name.
    if name.len().abs_diff(other.len()) > most {
        return None;
    }

    let edits = strsim::osa_distance(name, other);
    let third = name.len().max(other.len()) / 3;
    let resembles_a_prefix = || {
        (0..=other.len()).any(|end| {
            other
                .get(..end)
                .is_some_and(|prefix| strsim::osa_distance(name, prefix) <= third)
        })
    };
    (edits <= most && resembles_a_prefix()).then_some(edits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_names_are_suggested_and_otherwise_those_that_continue_the_name() {
        let declared = ["object", "oldObject", "map", "max", "min", "startsWith", "optional.of"];
        for (name, expected) in [
            ("objetc", Some("'object'")),
            ("mat", Some("'map' or 'max'")),
            ("starts", Some("'startsWith'")),
            ("optional.off", Some("'optional.of'")),
            ("optional", None),
            ("m", None),
            ("max", None),
        ] {
            let expected = expected.map(|names| format!(" (did you mean {names}?)"));
            assert_eq!(hint(name, declared.into_iter()), expected, "{name}");
        }
    }
}
