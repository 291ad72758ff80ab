//! A CSV parser that accepts and rejects the same input as Go's `encoding/csv`.
//!
//! Whitespace is significant. A quoted field must start and end with the quote, may span lines, and escapes a quote as
//! `""`.

/// A CSV syntax error, with its 1-based line number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsvError {
    #[error("line {0}: bare \" in an unquoted field; the opening quote must directly follow the comma")]
    BareQuote(usize),
    #[error("line {0}: extraneous or missing quote in a quoted field")]
    Quote(usize),
}

/// A record and the line on which it begins.
#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    pub line: usize,
    pub columns: Vec<String>,
}

/// Parses all records, skipping empty lines.
pub fn parse(text: &str) -> Result<Vec<Record>, CsvError> {
    // Normalize CRLF, including inside quoted fields.
    let text = text.replace("\r\n", "\n");
    let mut rest = text.strip_suffix('\r').unwrap_or(&text);
    let mut line = 1;
    let mut records = Vec::new();

    while !rest.is_empty() {
        if let Some(next) = rest.strip_prefix('\n') {
            rest = next;
            line += 1;
            continue;
        }

        let mut record = Record { line, columns: Vec::new() };
        loop {
            let (column, after) = match rest.strip_prefix('"') {
                Some(quoted) => parse_quoted(quoted, &mut line)?,
                None => {
                    let (column, after) = rest.split_at(rest.find([',', '\n']).unwrap_or(rest.len()));
                    if column.contains('"') {
                        return Err(CsvError::BareQuote(line));
                    }
                    (column.to_owned(), after)
                }
            };
            record.columns.push(column);

            match after.strip_prefix(',') {
                Some(next) => rest = next,
                None => {
                    rest = after.trim_prefix('\n');
                    break;
                }
            }
        }

        records.push(record);
        line += 1;
    }
    Ok(records)
}

/// Parses a quoted field and returns it with the text after the closing quote.
fn parse_quoted<'t>(text: &'t str, line: &mut usize) -> Result<(String, &'t str), CsvError> {
    let mut column = String::new();
    let mut rest = text;
    loop {
        let (part, after) = rest.split_once('"').ok_or(CsvError::Quote(*line))?;
        column.push_str(part);
        *line += part.matches('\n').count();
        match after.strip_prefix('"') {
            Some(next) => {
                column.push('"');
                rest = next;
            }
            None if after.is_empty() || after.starts_with([',', '\n']) => return Ok((column, after)),
            None => return Err(CsvError::Quote(*line)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_split_into_fields() {
        // The expected records are prefixed with their starting line.
        for (text, expected) in [
            ("a,b", "1:a|b"),
            ("a, b ,\n", "1:a| b |"),
            ("\n\r\na\r\n\r\nb\r", "3:a 5:b"),
            (" ,\na", "1: | 2:a"),
            ("\"a,b\",\"c\"\"d\",\"\"\n", "1:a,b|c\"d|"),
            ("\"a\r\nb\",c\nd", "1:a\nb|c 3:d"),
            ("", ""),
        ] {
            let records = parse(text).unwrap();
            let records: Vec<String> = records.iter().map(|r| format!("{}:{}", r.line, r.columns.join("|"))).collect();
            assert_eq!(records.join(" "), expected, "{text:?}");
        }
    }

    #[test]
    fn misplaced_quotes_are_rejected() {
        for (text, reason) in [
            ("a\nb, \"c\"", CsvError::BareQuote(2)),
            ("a\"b", CsvError::BareQuote(1)),
            ("\"a\" ,b", CsvError::Quote(1)),
            ("\"a\"b", CsvError::Quote(1)),
            ("a\n\"b\nc", CsvError::Quote(2)),
            ("\"", CsvError::Quote(1)),
        ] {
            assert_eq!(parse(text), Err(reason), "{text:?}");
        }
    }
}
