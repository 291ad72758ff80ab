//! The JSONPath parser.

use kuorum_schema::{Number, Value};

use super::{Comparison, FilterTest, PathStep, Slice};

/// Parses a path into steps.
///
/// # Errors
///
/// Returns client-go's message for the syntax error.
pub fn parse_steps(text: &str) -> Result<Vec<PathStep>, String> {
    let mut steps = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let tail = &rest[first.len_utf8()..];
        if let Some(after) = rest.strip_prefix("..") {
            if steps.last() == Some(&PathStep::Descend) {
                return Err("invalid multiple recursive descent".to_owned());
            }

            steps.push(PathStep::Descend);
            rest = after;
            if after.starts_with(is_word) {
                rest = parse_field(after, &mut steps);
            }
            continue;
        }

        rest = match first {
            // The expression ends here, and trailing text is ignored.
            '}' => break,
            ' ' | '@' | '$' => tail,
            '.' => parse_field(tail, &mut steps),
            '[' => match tail.strip_prefix("?(") {
                Some(after) => parse_filter(after, &mut steps)?,
                None => parse_brackets(tail, &mut steps)?,
            },
            '"' | '\'' => parse_quoted(tail, first, &mut steps)?,
            '+' | '-' | '0'..='9' => parse_number(rest, &mut steps)?,
            _ if is_word(first) => parse_identifier(rest, &mut steps),
            '\n' | '\r' => return Err("unclosed action".to_owned()),
            other => return Err(format!("unrecognized character in action: U+{:04X} '{other}'", u32::from(other))),
        };
    }
    Ok(steps)
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Returns whether an unescaped `c` ends a name.
fn ends_name(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n' | '.' | ',' | '[' | ']' | '$' | '@' | '{' | '}')
}

/// Parses the name at the start of `text` and returns the remainder. A bare dot selects the empty name.
fn parse_field<'t>(text: &'t str, steps: &mut Vec<PathStep>) -> &'t str {
    let mut escaped = false;
    let end = text.find(|c: char| {
        let plain = !std::mem::take(&mut escaped);
        escaped = plain && c == '\\';
        plain && ends_name(c)
    });
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    steps.push(if name == "*" {
        PathStep::All
    } else {
        PathStep::Field(name.replace('\\', ""))
    });
    rest
}

fn parse_identifier<'t>(text: &'t str, steps: &mut Vec<PathStep>) -> &'t str {
    let (word, rest) = text.split_at(text.find(ends_name).unwrap_or(text.len()));
    steps.push(match word {
        "true" => PathStep::Literal(true.into()),
        "false" => PathStep::Literal(false.into()),
        _ => PathStep::Unknown,
    });
    rest
}

fn parse_number<'t>(text: &'t str, steps: &mut Vec<PathStep>) -> Result<&'t str, String> {
    let sign = usize::from(text.starts_with(['+', '-']));
    let length = text[sign..]
        .find(|c: char| c != '.' && !c.is_ascii_digit())
        .unwrap_or(text.len() - sign);
    let (number, rest) = text.split_at(sign + length);
    let integer = number.parse::<i64>().ok().map(Value::from);
    let float = || Some(Value::Number(Number::from_f64(number.parse().ok()?)?));
    steps.push(PathStep::Literal(integer.or_else(float).ok_or_else(|| format!("cannot parse number {number}"))?));
    Ok(rest)
}

/// Parses a string literal up to its closing quote.
fn parse_quoted<'t>(text: &'t str, quote: char, steps: &mut Vec<PathStep>) -> Result<&'t str, String> {
    let mut out = String::new();
    let mut chars = text.char_indices();
    while let Some((offset, c)) = chars.next() {
        match c {
            '\n' => break,
            '\\' => out.extend(chars.next().map(|(_, escaped)| match escaped {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            })),
            c if c == quote => {
                steps.push(PathStep::Literal(out.into()));
                return Ok(&text[offset + 1..]);
            }
            c => out.push(c),
        }
    }
    Err("unterminated quoted string".to_owned())
}

/// Parses the contents of brackets, after the `[`: `*`, a quoted name, an index, a slice or a union.
fn parse_brackets<'t>(text: &'t str, steps: &mut Vec<PathStep>) -> Result<&'t str, String> {
    let (inner, rest) = text
        .split_once(']')
        .filter(|(inner, _)| !inner.contains('\n'))
        .ok_or("unterminated array")?;
    if inner.contains(',') {
        let one = |part: &str| self::parse_steps(&format!("[{}]", part.trim_matches(' ')));
        steps.push(PathStep::Union(inner.split(',').map(one).collect::<Result<_, _>>()?));
        return Ok(rest);
    }

    let name = inner
        .strip_prefix('\'')
        .and_then(|inner| inner.strip_suffix('\''))
        .filter(|name| !name.contains('\''));
    if let Some(name) = name {
        // Dots must be escaped even in a quoted name. Otherwise it is a path.
        steps.extend(self::parse_steps(&format!(".{name}"))?);
        return Ok(rest);
    }

    steps.push(PathStep::Slice(parse_slice(if inner == "*" { ":" } else { inner })?));
    Ok(rest)
}

fn parse_slice(text: &str) -> Result<Slice, String> {
    let invalid_index = || format!("invalid array index {text}");
    let number = |part: &str| match part {
        "" => Ok(None),
        part if part.starts_with('+') => Err(invalid_index()),
        part => part.parse::<i64>().map(Some).map_err(|_| invalid_index()),
    };
    let parts: Vec<Option<i64>> = text.split(':').map(number).collect::<Result<_, _>>()?;

    match parts[..] {
        [index] => Ok(Slice {
            from: index,
            to: Some(index.unwrap_or(0).saturating_add(1)),
            by: None,
            single: true,
        }),
        [from, to] => Ok(Slice { from, to, by: None, single: false }),
        [from, to, by] => Ok(Slice { from, to, by, single: false }),
        _ => Err(invalid_index()),
    }
}

/// Parses a filter up to its closing `)]`.
fn parse_filter<'t>(text: &'t str, steps: &mut Vec<PathStep>) -> Result<&'t str, String> {
    let end = end_of_filter(text).ok_or("unterminated filter")?;
    let rest = text[end + 1..].strip_prefix(']').ok_or("unclosed array expect ]")?;
    let text = &text[..end];
    let is_operator = |c: char| matches!(c, '!' | '<' | '>' | '=');

    // An operator at the very start or end makes this an existence test.
    let begin = text.find(is_operator).filter(|offset| *offset > 0);
    let compared = begin.and_then(|offset| Some((offset, offset + text[offset..].find(|c| !is_operator(c))?)));
    let (left, test) = match compared {
        None => (text, FilterTest::Exists),
        Some((begin, end)) => {
            let comparison = match &text[begin..end] {
                "==" => Some(Comparison::Equal),
                "!=" => Some(Comparison::NotEqual),
                "<" => Some(Comparison::Less),
                "<=" => Some(Comparison::LessOrEqual),
                ">" => Some(Comparison::Greater),
                ">=" => Some(Comparison::GreaterOrEqual),
                _ => None,
            };

            let right = self::parse_steps(&text[end..])?;
            (
                &text[..begin],
                comparison.map_or(FilterTest::Unknown, |comparison| FilterTest::Compare(comparison, right)),
            )
        }
    };
    steps.push(PathStep::Filter(self::parse_steps(left)?, test));
    Ok(rest)
}

/// Returns the offset of the `)` that closes a filter, skipping quoted strings.
fn end_of_filter(text: &str) -> Option<usize> {
    let mut open = None;
    let mut before = '(';
    for (offset, c) in text.char_indices() {
        match (open, c) {
            (_, '\n') => return None,
            (None, '"' | '\'') => open = Some(c),
            (Some(quote), c) if c == quote && before != '\\' => open = None,
            (None, ')') => return Some(offset),
            _ => {}
        }
        before = c;
    }
    None
}
