//! Golden transcripts of kubectl: checked-in commands with their expected output.
//!
//! A line that starts with `$ ` is a command, and the lines up to the next command are its output, including stderr.
//! Values that vary between runs (ages, times, UIDs, versions, addresses) are replaced by `<age>`, `<time>` and so on.
//! `KUORUM_TRANSCRIPTS=update` rewrites the files; review the diff before committing it.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;

use crate::kubectl::{Kubectl, Outcome};

/// The version of kubectl that the transcripts were written with.
pub const WRITTEN_WITH: (u32, u32) = (1, 33);

/// Runs every command of a transcript and compares the output.
pub fn replay(k: &Kubectl, path: &Path) -> Result<()> {
    let expected = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let normalizer = Normalizer::new();
    let mut printed = String::new();
    for line in expected.lines().filter_map(|line| line.strip_prefix("$ ")) {
        let words = split_words(line).with_context(|| format!("{}: {line}", path.display()))?;
        let arguments: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
        ensure!(words.first().is_some_and(|word| word == "kubectl"), "{}: not a kubectl: {line}", path.display());
        let Outcome { stdout: out, stderr: err, .. } = k.try_run(&arguments)?;
        printed.push_str(&format!("$ {line}\n"));
        printed.extend((out + &err).lines().map(|printed| normalizer.normalize(line, printed) + "\n"));
    }

    if std::env::var_os("KUORUM_TRANSCRIPTS").is_some_and(|mode| mode == "update") {
        return std::fs::write(path, printed).map_err(Into::into);
    }

    let mut command = "";
    for (index, pair) in pairs(&expected, &printed).enumerate() {
        match pair {
            (want, got) if want == got => command = want.filter(|line| line.starts_with("$ ")).unwrap_or(command),
            (want, got) => {
                let display = |line: Option<&str>| line.unwrap_or("(nothing more)").to_owned();
                let want = display(want);
                let got = display(got);
                bail!("{}:{}: {command}\n  wanted  {want}\n  printed {got}", path.display(), index + 1);
            }
        }
    }
    Ok(())
}

/// Pairs the lines of both texts, up to the end of the longer one.
fn pairs<'t>(a: &'t str, b: &'t str) -> impl Iterator<Item = (Option<&'t str>, Option<&'t str>)> {
    let mut a = a.lines();
    let mut b = b.lines();
    std::iter::from_fn(move || Some((a.next(), b.next())).filter(|pair| *pair != (None, None)))
}

/// Splits a command line into words. Single quotes group words that contain spaces.
fn split_words(line: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quoted = false;
    for character in line.chars() {
        match character {
            '\'' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            ' ' if !quoted => words.extend(word.take()),
            other => word.get_or_insert_default().push(other),
        }
    }

    ensure!(!quoted, "a quote is not closed");
    words.extend(word);
    Ok(words)
}

/// Replaces values that vary between runs with placeholders.
struct Normalizer {
    rules: Vec<(Regex, &'static str)>,
    /// Rules for `kubectl get` tables only, because elsewhere a quantity (`100m`) would look like an age.
    table_rules: Vec<(Regex, &'static str)>,
}

impl Normalizer {
    fn new() -> Self {
        let rules = [
            (r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uid>"),
            (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z| \+0000 UTC)", "<time>"),
            (r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d [+-]\d{4}", "<time>"),
            (r#"(?P<before>resourceVersion"?: )"\d+""#, r#"${before}"<version>""#),
            (r"\b10\.\d{1,3}\.\d{1,3}\.\d{1,3}(?: +|$)", "<ip> "),
            (r"\b127\.0\.0\.1:\d+", "<server>"),
            (r"\b3[0-2]\d{3}\b", "<port>"),
            (r"\bkube-api-access-\w{5}\b", "kube-api-access-<name>"),
        ];

        // An age is either the last cell of a row or followed by more cells.
        let table_rules = [
            (r"(?P<before>   )(?:\d+[ydhms]){1,2}$", "${before}<age>"),
            (r"(?P<before>   )(?:\d+[ydhms]){1,2} {2,}", "${before}<age>   "),
            (r"\bAGE {2,}", "AGE   "),
        ];

        // The test below checks that every pattern compiles.
        let compile = |(rule, replacement)| Some((Regex::new(rule).ok()?, replacement));
        Normalizer {
            rules: rules.into_iter().filter_map(compile).collect(),
            table_rules: table_rules.into_iter().filter_map(compile).collect(),
        }
    }

    fn normalize(&self, command: &str, line: &str) -> String {
        let table_rules = if command.starts_with("kubectl get ") {
            &*self.table_rules
        } else {
            &[]
        };
        let normalized = self
            .rules
            .iter()
            .chain(table_rules)
            .fold(line.to_owned(), |line, (rule, replacement)| rule.replace_all(&line, *replacement).into_owned());
        normalized.trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_spaces_together() {
        assert_eq!(split_words("kubectl get  'a b' -o=x'y z'").unwrap(), ["kubectl", "get", "a b", "-o=xy z"]);
        assert_eq!(split_words("kubectl 'a").unwrap_err().to_string(), "a quote is not closed");
    }

    #[test]
    fn varying_values_are_normalized() {
        let normalizer = Normalizer::new();
        assert_eq!((normalizer.rules.len(), normalizer.table_rules.len()), (8, 3), "every pattern must compile");

        for (printed, expected) in [
            ("web    0/3     0            0           12s", "web    0/3     0            0           <age>"),
            ("web   0/3   1m5s   nginx   app=web", "web   0/3   <age>   nginx   app=web"),
            ("NAME   AGE    CONTAINERS", "NAME   AGE   CONTAINERS"),
            ("web   ClusterIP   10.0.0.171   <none>   80/TCP", "web   ClusterIP   <ip> <none>   80/TCP"),
            ("  resourceVersion: \"42\"", "  resourceVersion: \"<version>\""),
            ("Liveness: delay=0s timeout=1s period=10s", "Liveness: delay=0s timeout=1s period=10s"),
            ("created at 2026-01-02T03:04:05Z   ", "created at <time>"),
            ("PodCIDR:   10.244.0.0/24", "PodCIDR:   10.244.0.0/24"),
        ] {
            assert_eq!(normalizer.normalize("kubectl get all", printed), expected);
        }
        assert_eq!(normalizer.normalize("kubectl describe pod a", "  cpu:   100m"), "  cpu:   100m");
    }
}
