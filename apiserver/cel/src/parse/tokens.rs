//! The parser's position in the tokens. It words syntax errors and recovers from them as ANTLR does, which generates
//! the parser of cel-go.
//!
//! One extraneous or missing token is repaired in place. Any other error ends the current rule of the grammar, and
//! parsing resumes at the first token that can follow one of the open rules.

use std::ops::Range;

use super::lexer::Token;
use super::{Errors, SyntaxError};

/// Kinds of tokens, as [`Token::kind`] names them.
pub type Kinds = &'static [&'static str];

pub const END: &str = "<EOF>";
/// Among the tokens that follow a rule, this stands for those that follow the enclosing rule.
pub const OUTER: &str = "";
/// All kinds, in the order in which messages list them.
const KINDS: &str = "<EOF> == != in < <= >= > && || [ ] { } ( ) . , - ! ? : + * / % true false null \
    NUM_FLOAT NUM_INT NUM_UINT STRING BYTES IDENTIFIER ESC_IDENTIFIER";

pub struct Tokens {
    source: String,
    /// Each token with its byte range. The last one is [`Token::End`].
    tokens: Vec<(Range<usize>, Token)>,
    next: usize,
    /// For each open rule, the tokens that can follow it.
    follows: Vec<Kinds>,
    /// Set from an error until the next token matches. Errors in between are not reported.
    is_recovering: bool,
    pub errors: Errors,
}

impl Tokens {
    pub fn new(source: &str, tokens: Vec<(Range<usize>, Token)>, errors: Errors) -> Self {
        Tokens {
            source: source.to_owned(),
            tokens,
            next: 0,
            follows: Vec::new(),
            is_recovering: false,
            errors,
        }
    }

    fn get(&self, ahead: usize) -> &(Range<usize>, Token) {
        &self.tokens[(self.next + ahead).min(self.tokens.len() - 1)]
    }

    /// Returns the kind of the next token, or of the one `ahead` places after it.
    pub fn kind(&self, ahead: usize) -> &'static str {
        self.get(ahead).1.kind()
    }

    pub fn offset(&self) -> usize {
        self.get(0).0.start
    }

    pub fn advance(&mut self) -> Token {
        self.is_recovering = false;
        let token = std::mem::replace(&mut self.tokens[self.next].1, Token::End);
        self.skip();
        token
    }

    fn skip(&mut self) {
        self.next = (self.next + 1).min(self.tokens.len() - 1);
    }

    /// Consumes the next token if it is of this kind, and returns its offset.
    pub fn take(&mut self, kind: &str) -> Option<usize> {
        let offset = (self.kind(0) == kind).then(|| self.offset())?;
        self.advance();
        Some(offset)
    }

    /// Consumes a token of this kind, which the tokens of `follow` can follow.
    pub fn expect(&mut self, kind: &'static str, follow: Kinds) -> Result<(), SyntaxError> {
        if self.kind(0) == kind || self.skip_extraneous(&[&[kind]]) {
            self.advance();
        } else if self.can_follow(follow) {
            self.report(0, &format!("missing {} at {}", describe(&[&[kind]]), self.next_text()));
        } else {
            return Err(self.mismatch(&[&[kind]]));
        }
        Ok(())
    }

    /// Requires that the next token is one of `expected`, without consuming it.
    pub fn require(&mut self, expected: &[&[&str]]) -> Result<(), SyntaxError> {
        let is_found = self.is_recovering || contains(expected, self.kind(0)) || self.skip_extraneous(expected);
        if is_found { Ok(()) } else { Err(self.mismatch(expected)) }
    }

    /// Like [`Tokens::require`], but skips any number of extraneous tokens.
    pub fn skip_to(&mut self, expected: Kinds) {
        if !expected.contains(&self.kind(0)) {
            self.report_extraneous(&[expected]);
            self.recover(expected);
        }
    }

    /// Reports that nothing in the grammar begins with the next two tokens.
    pub fn no_viable_alternative(&mut self) -> SyntaxError {
        let first = self.get(0).0.clone();
        let second = self.get(1).0.clone();

        // The message omits text that is no token.
        let gap = self.source[first.end..second.start]
            .split(|c: char| !c.is_ascii_whitespace())
            .next();
        let text = [&self.source[first], gap.unwrap_or_default(), &self.source[second]].concat();
        let message = match text.strip_prefix('.') {
            Some(keyword @ ("true" | "false" | "null")) => format!("mismatched input '{keyword}' expecting IDENTIFIER"),
            _ => format!("no viable alternative at input {}", quote(&text)),
        };
        self.report(1, &message);
        SyntaxError::Reported
    }

    /// Opens a rule, which the tokens of `follow` can follow.
    pub fn enter(&mut self, follow: Kinds) {
        self.follows.push(follow);
    }

    pub fn leave(&mut self) {
        self.follows.pop();
    }

    /// Skips to a token that is `expected`, or can follow one of the open rules.
    pub fn recover(&mut self, expected: Kinds) {
        while !contains(&[expected, &[END]], self.kind(0)) && !contains(&self.follows, self.kind(0)) {
            self.skip();
        }
    }

    fn can_follow(&self, follow: Kinds) -> bool {
        let kind = self.kind(0);
        let mut rules = std::iter::once(&follow).chain(self.follows.iter().rev());
        rules
            .find(|follow| follow.contains(&kind) || !follow.contains(&OUTER))
            .is_some_and(|last| last.contains(&kind))
    }

    /// Skips the next token if an expected one follows it.
    fn skip_extraneous(&mut self, expected: &[&[&str]]) -> bool {
        let is_extraneous = contains(expected, self.kind(1));
        if is_extraneous {
            self.report_extraneous(expected);
            self.skip();
            self.is_recovering = false;
        }
        is_extraneous
    }

    fn report_extraneous(&mut self, expected: &[&[&str]]) {
        self.report(0, &format!("extraneous input {} expecting {}", self.next_text(), describe(expected)));
    }

    fn mismatch(&mut self, expected: &[&[&str]]) -> SyntaxError {
        self.report(0, &format!("mismatched input {} expecting {}", self.next_text(), describe(expected)));
        SyntaxError::Reported
    }

    fn report(&mut self, ahead: usize, message: &str) {
        if !std::mem::replace(&mut self.is_recovering, true) {
            let offset = self.get(ahead).0.start;
            self.errors.push(offset, format!("Syntax error: {message}"));
        }
    }

    fn next_text(&self) -> String {
        quote(if self.kind(0) == END {
            END
        } else {
            &self.source[self.get(0).0.clone()]
        })
    }
}

fn contains(sets: &[&[&str]], kind: &str) -> bool {
    sets.iter().any(|kinds| kinds.contains(&kind))
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\t', r"\t").replace('\n', r"\n").replace('\r', r"\r"))
}

/// Formats `')'` or `{'?', IDENTIFIER}`.
fn describe(expected: &[&[&str]]) -> String {
    let name = |kind: &str| {
        if kind.contains(char::is_uppercase) {
            kind.to_owned()
        } else {
            quote(kind)
        }
    };
    let names: Vec<String> = KINDS.split(' ').filter(|kind| contains(expected, kind)).map(name).collect();
    if names.len() == 1 {
        names.concat()
    } else {
        format!("{{{}}}", names.join(", "))
    }
}
