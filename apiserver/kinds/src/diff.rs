//! The unified diff, with three lines of context, that the error for a rejected update includes.
//!
//! Lines are matched with the Ratcliff/Obershelp algorithm: the longest common run first, then the ranges on either
//! side of it. Python's and Go's difflib do the same, and kubectl users see the result.

use std::collections::HashMap;
use std::fmt::Write;
use std::ops::Range;

const CONTEXT: usize = 3;
/// From this many lines on, a line that makes up more than 1% of the input cannot start a match (difflib's autojunk
/// heuristic).
const POPULAR_FROM: usize = 200;
/// Above this many lines only the common prefix and suffix are matched, because matching runs is superlinear.
const LINES_MAX: usize = 20_000;
/// Comparison budget per line. The algorithm is cubic in the worst case, and ranges left unmatched appear as replaced.
const STEPS_PER_LINE_MAX: usize = 500;

/// Returns the hunks of the diff, or an empty string if the inputs are equal.
pub fn unified(before: &str, after: &str) -> String {
    let a: Vec<&str> = before.lines().collect();
    let b: Vec<&str> = after.lines().collect();
    let edits = edits(&a, &b);
    let mut out = String::new();

    for hunk in hunks(&edits) {
        let (Some(first), Some(last)) = (hunk.first(), hunk.last()) else {
            continue;
        };

        let _ = writeln!(
            out,
            "@@ -{} +{} @@",
            format_range(first.old.start, last.old.end),
            format_range(first.new.start, last.new.end)
        );

        for edit in &hunk {
            let old = a.get(edit.old.clone());
            let new = b.get(edit.new.clone());
            if edit.equal {
                for line in old.into_iter().flatten() {
                    let _ = writeln!(out, " {line}");
                }
                continue;
            }

            for line in old.into_iter().flatten() {
                let _ = writeln!(out, "-{line}");
            }
            for line in new.into_iter().flatten() {
                let _ = writeln!(out, "+{line}");
            }
        }
    }
    out
}

/// Formats a one-based `start,length` range, omitting a length of one.
fn format_range(from: usize, to: usize) -> String {
    match to - from {
        1 => (from + 1).to_string(),
        0 => format!("{from},0"),
        length => format!("{},{length}", from + 1),
    }
}

/// The lines `old` become the lines `new`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Edit {
    equal: bool,
    old: Range<usize>,
    new: Range<usize>,
}

/// Consecutive lines that both inputs have, and where they start in each.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    at_a: usize,
    at_b: usize,
    length: usize,
}

/// Groups nearby changes into hunks with context.
fn hunks(edits: &[Edit]) -> Vec<Vec<Edit>> {
    let mut hunks = Vec::new();
    let mut hunk: Vec<Edit> = Vec::new();
    for (i, edit) in edits.iter().enumerate() {
        let mut edit = edit.clone();
        let length = edit.old.len();
        if edit.equal {
            if i == 0 {
                let skipped = length.saturating_sub(CONTEXT);
                edit.old.start += skipped;
                edit.new.start += skipped;
            } else if length > 2 * CONTEXT || i + 1 == edits.len() {
                let kept = length.min(CONTEXT);
                let tail = Edit {
                    old: edit.old.start..edit.old.start + kept,
                    new: edit.new.start..edit.new.start + kept,
                    ..edit
                };
                hunk.push(tail);
                hunks.push(std::mem::take(&mut hunk));
                edit.old.start = edit.old.end - kept;
                edit.new.start = edit.new.end - kept;
            }
        }
        hunk.push(edit);
    }

    hunks.push(hunk);
    hunks.retain(|hunk| hunk.iter().any(|edit| !edit.equal));
    hunks
}

/// Partitions both inputs into alternating equal and unequal runs.
fn edits(a: &[&str], b: &[&str]) -> Vec<Edit> {
    let mut edits = Vec::new();
    let mut i = 0;
    let mut j = 0;

    for Run { at_a, at_b, length } in matching_runs(a, b) {
        if at_a > i || at_b > j {
            edits.push(Edit { equal: false, old: i..at_a, new: j..at_b });
        }

        i = at_a + length;
        j = at_b + length;
        if length > 0 {
            edits.push(Edit { equal: true, old: at_a..i, new: at_b..j });
        }
    }
    edits
}

/// Returns the common runs, sorted and merged, followed by an empty sentinel.
fn matching_runs(a: &[&str], b: &[&str]) -> Vec<Run> {
    let mut runs = Vec::new();
    if a.len().max(b.len()) > LINES_MAX {
        let prefix = a.iter().zip(b).take_while(|(x, y)| x == y).count();
        let rest = a.len().min(b.len()) - prefix;
        let suffix = a
            .iter()
            .rev()
            .zip(b.iter().rev())
            .take(rest)
            .take_while(|(x, y)| x == y)
            .count();
        runs.push(Run { at_a: 0, at_b: 0, length: prefix });
        runs.push(Run {
            at_a: a.len() - suffix,
            at_b: b.len() - suffix,
            length: suffix,
        });
    } else {
        let positions = line_positions(b);
        let mut ranges = vec![(0, a.len(), 0, b.len())];
        let mut steps = 0;

        while steps <= STEPS_PER_LINE_MAX * a.len().max(b.len())
            && let Some((a_from, a_to, b_from, b_to)) = ranges.pop()
        {
            steps += a[a_from..a_to]
                .iter()
                .map(|line| 1 + positions.get(line).map_or(0, Vec::len))
                .sum::<usize>();

            let Run { at_a: i, at_b: j, length } = longest_match(a, b, &positions, (a_from, a_to), (b_from, b_to));
            if length > 0 {
                runs.push(Run { at_a: i, at_b: j, length });
                if a_from < i && b_from < j {
                    ranges.push((a_from, i, b_from, j));
                }
                if i + length < a_to && j + length < b_to {
                    ranges.push((i + length, a_to, j + length, b_to));
                }
            }
        }
        runs.sort_unstable();
    }

    let mut merged: Vec<Run> = Vec::new();
    for Run { at_a: i, at_b: j, length } in runs.into_iter().filter(|run| run.length > 0) {
        match merged.last_mut() {
            Some(last) if last.at_a + last.length == i && last.at_b + last.length == j => last.length += length,
            _ => merged.push(Run { at_a: i, at_b: j, length }),
        }
    }

    merged.push(Run { at_a: a.len(), at_b: b.len(), length: 0 });
    merged
}

/// Indexes the lines of `b` by content, omitting popular lines.
fn line_positions<'a>(b: &[&'a str]) -> HashMap<&'a str, Vec<usize>> {
    let mut positions: HashMap<&str, Vec<usize>> = HashMap::new();
    for (j, line) in b.iter().enumerate() {
        positions.entry(line).or_default().push(j);
    }
    if b.len() >= POPULAR_FROM {
        let max_repeats = b.len() / 100 + 1;
        positions.retain(|_, indexes| indexes.len() <= max_repeats);
    }
    positions
}

/// Returns the first longest common run within the ranges.
fn longest_match(
    a: &[&str],
    b: &[&str],
    positions: &HashMap<&str, Vec<usize>>,
    (a_from, a_to): (usize, usize),
    (b_from, b_to): (usize, usize),
) -> Run {
    let mut best = Run { at_a: a_from, at_b: b_from, length: 0 };
    // Lengths of the common runs that end at the previous line, keyed by their end in `b`.
    let mut ending: HashMap<usize, usize> = HashMap::new();

    for (i, line) in a.iter().enumerate().take(a_to).skip(a_from) {
        let mut now: HashMap<usize, usize> = HashMap::new();
        for &j in positions.get(line).into_iter().flatten() {
            if j < b_from {
                continue;
            }
            if j >= b_to {
                break;
            }

            let length = j.checked_sub(1).and_then(|before| ending.get(&before)).copied().unwrap_or(0) + 1;
            now.insert(j, length);
            if length > best.length {
                best = Run { at_a: i + 1 - length, at_b: j + 1 - length, length };
            }
        }
        ending = now;
    }

    // Popular lines can extend a run but not start one.
    while best.at_a > a_from && best.at_b > b_from && a[best.at_a - 1] == b[best.at_b - 1] {
        best.at_a -= 1;
        best.at_b -= 1;
        best.length += 1;
    }
    while best.at_a + best.length < a_to
        && best.at_b + best.length < b_to
        && a[best.at_a + best.length] == b[best.at_b + best.length]
    {
        best.length += 1;
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_line_has_three_lines_of_context() {
        let before: String = (1..=9).map(|i| format!("{i}\n")).collect();
        let after = before.replace('5', "five");
        assert_eq!(unified(&before, &after), "@@ -2,7 +2,7 @@\n 2\n 3\n 4\n-5\n+five\n 6\n 7\n 8\n");
        assert_eq!(unified(&before, &before), "");
    }

    #[test]
    fn distant_changes_get_separate_hunks() {
        let before: String = (1..=20).map(|i| format!("{i}\n")).collect();
        let after = before.replacen("2\n", "", 1).replace("19\n", "19\nnew\n");
        assert_eq!(
            unified(&before, &after),
            "@@ -1,5 +1,4 @@\n 1\n-2\n 3\n 4\n 5\n@@ -17,4 +16,5 @@\n 17\n 18\n 19\n+new\n 20\n"
        );
    }

    #[test]
    fn one_side_may_be_empty() {
        assert_eq!(unified("", "a\nb\n"), "@@ -0,0 +1,2 @@\n+a\n+b\n");
        assert_eq!(unified("a\n", ""), "@@ -1 +0,0 @@\n-a\n");
    }

    #[test]
    fn very_long_sides_are_matched_at_both_ends() {
        let before: String = (0..LINES_MAX + 5).map(|i| format!("{}\n", i % 7)).collect();
        let after = before.replacen("6\n0\n", "6\nx\n0\n", 1);
        assert_eq!(unified(&before, &after), "@@ -5,6 +5,7 @@\n 4\n 5\n 6\n+x\n 0\n 1\n 2\n");
    }
}
