//! A fast JSON tokenizer. It only detects errors; [`super::scan`] then produces the message.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::scan::DEPTH_MAX;

/// The text is not JSON.
#[derive(Debug)]
pub(crate) struct NotJson;

/// A cursor over JSON text.
pub(crate) struct Reader<'t> {
    text: &'t str,
    offset: usize,
}

impl<'t> Reader<'t> {
    pub(crate) fn new(text: &'t str) -> Self {
        Reader { text, offset: 0 }
    }

    /// The next byte that is not white space; 0 at the end.
    #[inline]
    pub(crate) fn peek(&mut self) -> u8 {
        let bytes = self.text.as_bytes();
        while let Some(&byte) = bytes.get(self.offset) {
            if !matches!(byte, b' ' | b'\n' | b'\t' | b'\r') {
                return byte;
            }
            self.offset += 1;
        }
        0
    }

    /// Consumes the byte that [`Reader::peek`] returned.
    #[inline]
    pub(crate) fn advance(&mut self) {
        self.offset += 1;
    }

    #[inline]
    pub(crate) fn position(&self) -> usize {
        self.offset
    }

    /// Returns the text that has not been read.
    pub(crate) fn rest(&self) -> &'t str {
        self.text.get(self.offset..).unwrap_or_default()
    }

    pub(crate) fn advance_by(&mut self, len: usize) {
        self.offset += len;
    }

    /// Returns the text from `start` to the current position.
    pub(crate) fn since(&self, start: usize) -> &'t str {
        self.text.get(start..self.offset).unwrap_or_default()
    }

    /// Checks that only white space remains.
    pub(crate) fn end(&mut self) -> Result<(), NotJson> {
        self.peek();
        if self.offset == self.text.len() { Ok(()) } else { Err(NotJson) }
    }

    #[inline]
    pub(crate) fn expect(&mut self, byte: u8) -> Result<(), NotJson> {
        if self.peek() != byte {
            return Err(NotJson);
        }
        self.offset += 1;
        Ok(())
    }

    /// Reads an object key and the colon after it.
    #[inline]
    pub(crate) fn key(&mut self) -> Result<Cow<'t, str>, NotJson> {
        if self.peek() != b'"' {
            return Err(NotJson);
        }
        let key = self.string()?;
        self.expect(b':')?;
        Ok(key)
    }

    /// Advances to the next member or item. Returns false after consuming the closing byte.
    #[inline]
    pub(crate) fn next_element(&mut self, close: u8, first: bool) -> Result<bool, NotJson> {
        let byte = self.peek();
        if byte == close {
            self.offset += 1;
            return Ok(false);
        }

        if !first {
            if byte != b',' {
                return Err(NotJson);
            }
            self.offset += 1;
            if self.peek() == close {
                return Err(NotJson);
            }
        }
        Ok(true)
    }

    /// Reads the string at the current position.
    #[inline]
    pub(crate) fn string(&mut self) -> Result<Cow<'t, str>, NotJson> {
        let start = self.offset + 1;
        let bytes = self.text.as_bytes();
        let mut at = start + super::skip::plain_string_len(bytes.get(start..).unwrap_or_default());

        while let Some(&byte) = bytes.get(at) {
            match byte {
                b'"' => {
                    self.offset = at + 1;
                    return Ok(Cow::Borrowed(&self.text[start..at]));
                }
                b'\\' => return self.escaped_string(start, at),
                0..0x20 => return Err(NotJson),
                _ => at += 1,
            }
        }
        Err(NotJson)
    }

    #[cold]
    fn escaped_string(&mut self, start: usize, first_escape: usize) -> Result<Cow<'t, str>, NotJson> {
        let bytes = self.text.as_bytes();
        let mut out = String::with_capacity(first_escape - start + 32);
        let mut copied = start;
        let mut at = first_escape;

        loop {
            match bytes.get(at) {
                Some(b'"') => {
                    out.push_str(&self.text[copied..at]);
                    self.offset = at + 1;
                    return Ok(Cow::Owned(out));
                }
                Some(b'\\') => {
                    out.push_str(&self.text[copied..at]);
                    let plain = match bytes.get(at + 1) {
                        Some(b'"') => '"',
                        Some(b'\\') => '\\',
                        Some(b'/') => '/',
                        Some(b'b') => '\u{8}',
                        Some(b'f') => '\u{c}',
                        Some(b'n') => '\n',
                        Some(b'r') => '\r',
                        Some(b't') => '\t',
                        Some(b'u') => {
                            let (character, length) = self.unicode_escape(at)?;
                            out.push(character);
                            at += length;
                            copied = at;
                            continue;
                        }
                        _ => return Err(NotJson),
                    };

                    out.push(plain);
                    at += 2;
                    copied = at;
                }
                Some(0..0x20) | None => return Err(NotJson),
                Some(_) => at += 1,
            }
        }
    }

    /// The character that `\uXXXX` (or a surrogate pair of them) stands for, and the length of the escape.
    fn unicode_escape(&self, at: usize) -> Result<(char, usize), NotJson> {
        let unit = |at: usize| -> Option<u32> {
            let escape = self.text.as_bytes().get(at..at + 6)?;
            let digits = escape.strip_prefix(b"\\u")?;
            digits
                .iter()
                .try_fold(0, |value, &digit| Some(value << 4 | char::from(digit).to_digit(16)?))
        };

        let first = unit(at).ok_or(NotJson)?;
        if let Some(character) = char::from_u32(first) {
            return Ok((character, 6));
        }
        if let (0xd800..0xdc00, Some(second @ 0xdc00..0xe000)) = (first, unit(at + 6)) {
            let code = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
            return char::from_u32(code).map(|character| (character, 12)).ok_or(NotJson);
        }

        // Go replaces an unpaired surrogate with U+FFFD.
        Ok((char::REPLACEMENT_CHARACTER, 6))
    }

    /// Reads the number at the current position and returns its text.
    #[inline]
    pub(crate) fn number(&mut self) -> Result<&'t str, NotJson> {
        let start = self.offset;
        let bytes = self.text.as_bytes();
        let digits = |mut at: usize| {
            let from = at;
            while bytes.get(at).is_some_and(u8::is_ascii_digit) {
                at += 1;
            }
            (at > from).then_some(at).ok_or(NotJson)
        };

        let mut at = start + usize::from(bytes.get(start) == Some(&b'-'));
        at = if bytes.get(at) == Some(&b'0') { at + 1 } else { digits(at)? };
        if bytes.get(at) == Some(&b'.') {
            at = digits(at + 1)?;
        }
        if matches!(bytes.get(at), Some(b'e' | b'E')) {
            at = digits(at + 1 + usize::from(matches!(bytes.get(at + 1), Some(b'+' | b'-'))))?;
        }

        self.offset = at;
        Ok(&self.text[start..at])
    }

    /// Consumes `true`, `false` or `null`.
    #[inline]
    pub(crate) fn literal(&mut self, word: &str) -> Result<(), NotJson> {
        let actual = self.text.as_bytes().get(self.offset..self.offset + word.len());
        if actual != Some(word.as_bytes()) {
            return Err(NotJson);
        }
        self.offset += word.len();
        Ok(())
    }

    /// Skips a whole value without recursion. `depth` is the number of enclosing containers.
    pub(crate) fn skip(&mut self, depth: usize) -> Result<(), NotJson> {
        // The closing bytes of the containers that are open.
        let mut open: SmallVec<u8, 16> = SmallVec::new();
        loop {
            let mut opened = false;
            match self.peek() {
                b'"' => drop(self.string()?),
                b'{' | b'[' => {
                    if depth + open.len() >= DEPTH_MAX {
                        return Err(NotJson);
                    }
                    open.push(if self.peek() == b'{' { b'}' } else { b']' });
                    self.offset += 1;
                    opened = true;
                }
                b't' => self.literal("true")?,
                b'f' => self.literal("false")?,
                b'n' => self.literal("null")?,
                b'-' | b'0'..=b'9' => drop(self.number()?),
                _ => return Err(NotJson),
            }

            loop {
                let Some(&close) = open.last() else { return Ok(()) };
                if self.next_element(close, opened)? {
                    if close == b'}' {
                        self.key()?;
                    }
                    break;
                }

                open.pop();
                opened = false;
            }
        }
    }
}
