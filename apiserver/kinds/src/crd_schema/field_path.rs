//! Resolves the paths by which rules and selectable fields name a field of a schema. Upstream: `ValidFieldPath`.

use kuorum_schema::api::apiextensions_v1::JSONSchemaProps as Props;

const UNEXPECTED_END: &str = "unexpected end of JSON path";
const NO_SUCH_FIELD: &str = "does not refer to a valid field";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Notation {
    /// `.a.b`
    Dots,
    /// `.a['b']` too.
    DotsOrBrackets,
}

/// Returns a field's schema, and its path as errors print it: `property[key]`.
pub fn resolve<'s>(mut schema: &'s Props, path: &str, notation: Notation) -> Result<(&'s Props, String), String> {
    let mut tokens = tokens(path);
    let mut printed = String::new();
    while let Some(token) = tokens.next() {
        let name = match token {
            "." => tokens.next().ok_or(UNEXPECTED_END)?.to_owned(),
            "[" if notation == Notation::Dots => return Err("array notation is not allowed".into()),
            "[" => match tokens.next().and_then(unquote) {
                Some(name) if tokens.next() == Some("]") => name,
                _ => return Err("expected a single quoted string and ]".into()),
            },
            _ => return Err(format!("expected [ or . but got: {token}")),
        };

        if schema.properties().is_empty() && !schema.additional_properties().is_null() {
            schema = Props::of(schema.additional_properties());
            printed.extend(["[", name.as_str(), "]"]);
        } else {
            schema = schema.properties().get(name.as_str()).ok_or(NO_SUCH_FIELD)?;
            let separator = if printed.is_empty() { "" } else { "." };
            printed.extend([separator, name.as_str()]);
        }
    }
    Ok((schema, printed))
}

/// Splits a path into delimiters, quoted strings and names.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let end = match rest.chars().next()? {
            '.' | '[' | ']' => Some(1),
            '\'' => rest
                .as_bytes()
                .array_windows()
                .position(|&[before, byte]| before != b'\\' && byte == b'\'')
                .map(|at| at + 2),
            _ => rest.find(['.', '[', ']']),
        };
        let (token, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after;
        Some(token)
    })
}

fn unquote(token: &str) -> Option<String> {
    let mut chars = token.strip_circumfix('\'', '\'')?.chars();
    let mut name = String::new();
    while let Some(c) = chars.next() {
        name.push(match c {
            '\\' => b"\x07\x08\x0c\n\r\t\x0b'\\"[r"abfnrtv'\".find(chars.next()?)?].into(),
            c => c,
        });
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn paths_are_unescaped_and_printed_by_their_schema() {
        let schema = json!({"properties": {"it's\t": {}, "map": {"additionalProperties": {"properties": {"n": {}}}}}});
        for (path, notation, expected) in [
            (r"['it\'s\t']", Notation::DotsOrBrackets, "it's\t"),
            (".map.key['n']", Notation::DotsOrBrackets, "map[key].n"),
            (".map['key']", Notation::Dots, "array notation is not allowed"),
            (".map.", Notation::Dots, UNEXPECTED_END),
            (".other", Notation::Dots, NO_SUCH_FIELD),
            ("map.key", Notation::Dots, "expected [ or . but got: map"),
        ] {
            let (Ok((_, text)) | Err(text)) = resolve(Props::of(&schema), path, notation);
            assert_eq!(text, expected);
        }
    }
}
