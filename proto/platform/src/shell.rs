//! Builds the commands that messages tell an operator to paste. Their words may be a tenant's text.
//!
//! The `shlex` crate leaves control characters as they are, which a terminal interprets before the shell sees the
//! quotes. It also leaves backticks, with which a message marks where its command begins and ends.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns a command line whose arguments are exactly `words`.
pub fn command(words: &[&str]) -> String {
    Vec::from_iter(words.iter().map(|word| quote(word))).join(" ")
}

/// Returns a text as one word for a shell, with no character that could be taken for a part of the message around it.
pub fn quote(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_alphanumeric() || "%+,-./:=@_".contains(c);
    // zsh expands a word that begins with `=`, and fish reads backslashes within single quotes.
    let is_literal = |c: char| is_plain(c) || (matches!(c, ' '..='~') && !matches!(c, '\'' | '`' | '\\'));
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.into();
    }
    if word.chars().all(is_literal) {
        return format!("'{word}'").into();
    }

    // A shell that lacks these quotes reads a dollar sign and single quotes, and so runs nothing either.
    let mut escaped = String::from("$'");
    for c in word.chars() {
        if is_literal(c) {
            escaped.push(c);
        } else {
            c.to_string().bytes().for_each(|byte| _ = write!(escaped, "\\{byte:03o}"));
        }
    }
    (escaped + "'").into()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn ordinary_words_stay_readable() {
        let line = command(&["kubectl", "patch", "pv/disk-é", "--type=merge", r#"{"a":1}"#, ""]);
        assert_eq!(line, r#"kubectl patch pv/disk-é --type=merge '{"a":1}' ''"#);
    }

    #[test]
    fn a_shell_reads_generated_words_as_they_were_and_runs_none() {
        const PARTS: [&str; 24] = [
            "$(echo ran)",
            "`echo ran`",
            "$HOME",
            "'",
            "\"",
            "\\",
            ";",
            "&",
            "|",
            "\n",
            "\t",
            " ",
            "*",
            "~",
            "#",
            "!",
            "{a,b}",
            "=",
            "a",
            "7",
            "é",
            "\u{3}",
            "\u{1b}[A",
            "\u{202e}",
        ];
        let mut random = StdRng::seed_from_u64(0);
        let mut word =
            || String::from_iter((0..random.random_range(0..5)).map(|_| *PARTS.choose(&mut random).unwrap()));
        let words = Vec::from_iter((0..2000).map(|_| word()));

        let line = command(&Vec::from_iter(words.iter().map(String::as_str)));
        assert!(!line.contains(|c: char| c.is_control() || matches!(c, '`' | '\u{202e}')), "{line}");
        let output = Command::new("bash")
            .args(["-c", &format!("printf '%s\\0' {line}")])
            .output()
            .unwrap();
        assert_eq!(Vec::from_iter(String::from_utf8(output.stdout).unwrap().split_terminator('\0')), words);
    }
}
