//! Scans plain, quoted and block (`|`, `>`) scalars.

use std::borrow::Cow;

use super::{Scanner, YamlError};

/// The line breaks between two segments of a folded scalar.
#[derive(Default)]
struct Breaks {
    /// The first one; empty if there was none.
    first: String,
    /// The following breaks, each of which is an empty line.
    more: String,
}

impl Breaks {
    /// Appends the folded breaks: a space for a single break, line feeds for several.
    fn fold_into(&mut self, out: &mut String) {
        if !self.first.starts_with('\n') {
            out.push_str(&self.first);
            out.push_str(&self.more);
        } else if self.more.is_empty() {
            out.push(' ');
        } else {
            out.push_str(&self.more);
        }

        self.first.clear();
        self.more.clear();
    }
}

/// The treatment of trailing line breaks in a block scalar.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chomping {
    /// `-`: remove all.
    Strip,
    /// Keep one.
    Clip,
    /// `+`: keep all.
    Keep,
}

impl<'t> Scanner<'t> {
    /// Scans a literal (`|`) or folded (`>`) block scalar.
    pub(super) fn scan_block_scalar(&mut self) -> Result<String, YamlError> {
        let literal = self.byte(0) == b'|';
        self.skip();
        let (chomping, increment) = self.scan_block_header()?;
        let mut indent = match increment {
            0 => 0,
            increment => self.indent.max(0) as usize + increment,
        };
        let mut text = String::new();
        let mut breaks = Breaks::default();
        self.scan_block_breaks(&mut indent, &mut breaks.more)?;

        // Whether the line before began with a blank: such lines are never folded.
        let mut was_blank = false;
        while self.mark.column == indent && self.byte(0) != 0 {
            let blank = self.is_blank(0);
            if !literal && breaks.first.starts_with('\n') && !was_blank && !blank {
                if breaks.more.is_empty() {
                    text.push(' ');
                }
            } else {
                text.push_str(&breaks.first);
            }

            text.push_str(&breaks.more);
            breaks = Breaks::default();
            was_blank = blank;

            let start = self.offset;
            self.skip_line_rest();
            text.push_str(&self.text[start..self.offset]);
            if self.byte(0) != 0 {
                self.read_break(&mut breaks.first);
            }
            self.scan_block_breaks(&mut indent, &mut breaks.more)?;
        }

        if chomping != Chomping::Strip {
            text.push_str(&breaks.first);
        }
        if chomping == Chomping::Keep {
            text.push_str(&breaks.more);
        }
        Ok(text)
    }

    /// Scans the chomping and indentation indicators after `|` or `>`.
    fn scan_block_header(&mut self) -> Result<(Chomping, usize), YamlError> {
        let mut chomping = Chomping::Clip;
        let mut increment = 0;
        let mut has_chomping = false;

        loop {
            match self.byte(0) {
                sign @ (b'+' | b'-') if !has_chomping => {
                    has_chomping = true;
                    chomping = if sign == b'+' { Chomping::Keep } else { Chomping::Strip };
                }
                b'0' if increment == 0 => return Err(self.error("found an indentation indicator equal to 0")),
                digit @ b'1'..=b'9' if increment == 0 => {
                    increment = usize::from(digit - b'0');
                }
                _ => break,
            }
            self.skip();
        }

        self.skip_blanks();
        if self.byte(0) == b'#' {
            self.skip_line_rest();
        }

        if !self.is_blank_or_end(0) {
            return Err(self.error("did not find expected comment or line break"));
        }
        if self.break_bytes(0) > 0 {
            self.skip_break();
        }
        Ok((chomping, increment))
    }

    /// Skips indentation and empty lines. An `indent` of 0 is detected from the first line.
    fn scan_block_breaks(&mut self, indent: &mut usize, breaks: &mut String) -> Result<(), YamlError> {
        let mut widest = 0;
        loop {
            while (*indent == 0 || self.mark.column < *indent) && self.byte(0) == b' ' {
                self.skip();
            }

            widest = widest.max(self.mark.column);
            if (*indent == 0 || self.mark.column < *indent) && self.byte(0) == b'\t' {
                return Err(self.error("found a tab character where an indentation space is expected"));
            }
            if self.break_bytes(0) == 0 {
                break;
            }
            self.read_break(breaks);
        }

        if *indent == 0 {
            *indent = widest.max((self.indent + 1).max(1) as usize);
        }
        Ok(())
    }

    /// Scans a single- or double-quoted scalar.
    pub(super) fn scan_quoted_scalar(&mut self) -> Result<Cow<'t, str>, YamlError> {
        let quote = self.byte(0);
        self.skip();
        if let Some(text) = self.scan_quoted_line(quote) {
            return Ok(Cow::Borrowed(text));
        }

        let mut text = String::new();
        loop {
            if self.is_document_indicator() {
                return Err(self.error("found unexpected document indicator"));
            }
            if self.byte(0) == 0 {
                return Err(self.error("found unexpected end of stream"));
            }

            let mut after_break = false;
            while !self.is_blank_or_end(0) {
                match self.byte(0) {
                    b'\'' if quote == b'\'' && self.byte(1) == b'\'' => {
                        text.push('\'');
                        self.skip();
                        self.skip();
                    }
                    byte if byte == quote => break,
                    b'\\' if quote == b'"' && self.break_bytes(1) > 0 => {
                        self.skip();
                        self.skip_break();
                        after_break = true;
                        break;
                    }
                    b'\\' if quote == b'"' => text.push(self.scan_escape()?),
                    _ => self.read(&mut text),
                }
            }

            if self.byte(0) == quote {
                self.skip();
                return Ok(Cow::Owned(text));
            }
            self.scan_gap(after_break, &mut text);
        }
    }

    /// Fast path for a single-line scalar without escapes.
    fn scan_quoted_line(&mut self, quote: u8) -> Option<&'t str> {
        let rest = &self.text[self.offset..];
        let length = rest
            .bytes()
            .position(|b| b == quote || !(b' '..=b'~').contains(&b) || b == b'\\')?;
        let bytes = rest.as_bytes();
        if bytes[length] != quote || (quote == b'\'' && bytes.get(length + 1) == Some(&quote)) {
            return None;
        }

        // All of it is ASCII, the quote included.
        self.offset += length + 1;
        self.mark.index += length + 1;
        self.mark.column += length + 1;
        Some(&rest[..length])
    }

    /// Scans the blanks and line breaks inside a quoted scalar. `after_break` is set after an escaped line break.
    fn scan_gap(&mut self, mut after_break: bool, text: &mut String) {
        let mut blanks = String::new();
        let mut breaks = Breaks::default();
        loop {
            if self.is_blank(0) {
                if after_break {
                    self.skip();
                } else {
                    self.read(&mut blanks);
                }
            } else if self.break_bytes(0) > 0 {
                if after_break {
                    self.read_break(&mut breaks.more);
                } else {
                    self.read_break(&mut breaks.first);
                    after_break = true;
                }
            } else {
                break;
            }
        }

        if after_break {
            breaks.fold_into(text);
        } else {
            text.push_str(&blanks);
        }
    }

    /// Scans an escape sequence in a double-quoted scalar.
    fn scan_escape(&mut self) -> Result<char, YamlError> {
        let (plain, digits) = match self.byte(1) {
            b'0' => ('\0', 0),
            b'a' => ('\u{7}', 0),
            b'b' => ('\u{8}', 0),
            b't' | b'\t' => ('\t', 0),
            b'n' => ('\n', 0),
            b'v' => ('\u{b}', 0),
            b'f' => ('\u{c}', 0),
            b'r' => ('\r', 0),
            b'e' => ('\u{1b}', 0),
            b' ' => (' ', 0),
            b'"' => ('"', 0),
            b'\'' => ('\'', 0),
            b'\\' => ('\\', 0),
            b'N' => ('\u{85}', 0),
            b'_' => ('\u{a0}', 0),
            b'L' => ('\u{2028}', 0),
            b'P' => ('\u{2029}', 0),
            b'x' => ('\0', 2),
            b'u' => ('\0', 4),
            b'U' => ('\0', 8),
            _ => return Err(self.error("found unknown escape character")),
        };

        self.skip();
        self.skip();
        if digits == 0 {
            return Ok(plain);
        }

        let code = (0..digits).try_fold(0u32, |code, ahead| {
            let digit = char::from(self.byte(ahead)).to_digit(16)?;
            Some(code.wrapping_mul(16).wrapping_add(digit))
        });
        let code = code.ok_or_else(|| self.error("did not find expected hexdecimal number"))?;
        let character =
            char::from_u32(code).ok_or_else(|| self.error("found invalid Unicode character escape code"))?;
        (0..digits).for_each(|_| self.skip());
        Ok(character)
    }

    /// Scans an unquoted scalar.
    pub(super) fn scan_plain_scalar(&mut self) -> Result<Cow<'t, str>, YamlError> {
        let indent = self.indent + 1;
        let mut text: Cow<'t, str> = Cow::Borrowed("");
        let mut blanks: &'t str = "";
        let mut breaks = Breaks::default();
        let mut after_break = false;

        loop {
            if self.is_document_indicator() || self.byte(0) == b'#' {
                break;
            }
            let start = self.offset;
            while !self.is_blank_or_end(0) && !self.ends_plain_scalar() {
                self.skip();
            }

            if self.offset > start {
                let segment = &self.text[start..self.offset];
                if text.is_empty() && !after_break {
                    text = Cow::Borrowed(segment);
                } else {
                    let text = text.to_mut();
                    if after_break {
                        breaks.fold_into(text);
                    } else {
                        text.push_str(blanks);
                    }
                    text.push_str(segment);
                }

                after_break = false;
                blanks = "";
            }

            if !self.is_blank(0) && self.break_bytes(0) == 0 {
                break;
            }

            let start = self.offset;
            loop {
                if self.is_blank(0) {
                    if after_break && (self.mark.column as isize) < indent && self.byte(0) == b'\t' {
                        return Err(self.error("found a tab character that violates indentation"));
                    }
                    self.skip();
                    if !after_break {
                        blanks = &self.text[start..self.offset];
                    }
                } else if self.break_bytes(0) > 0 {
                    if after_break {
                        self.read_break(&mut breaks.more);
                    } else {
                        self.read_break(&mut breaks.first);
                        after_break = true;
                    }
                } else {
                    break;
                }
            }

            if self.flow_level == 0 && (self.mark.column as isize) < indent {
                break;
            }
        }

        if after_break {
            self.simple_key_allowed = true;
        }
        Ok(text)
    }

    fn ends_plain_scalar(&self) -> bool {
        match self.byte(0) {
            b':' => self.is_blank_or_end(1),
            b',' | b'?' | b'[' | b']' | b'{' | b'}' => self.flow_level > 0,
            _ => false,
        }
    }
}
