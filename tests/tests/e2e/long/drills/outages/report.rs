//! Collects the results of a round's cases.

use std::collections::BTreeMap;

use super::case::Case;

#[derive(Default)]
pub struct Report {
    by_case: BTreeMap<String, Entry>,
}

#[derive(Default)]
struct Entry {
    notes: Vec<String>,
    failures: Vec<String>,
    /// Only the first is kept, since every later verdict repeats it.
    wrong_blame: Option<String>,
}

impl Report {
    pub fn note(&mut self, case: &Case, text: &str) {
        self.entry(case).notes.push(text.to_owned());
    }

    pub fn fail(&mut self, case: &Case, text: &str) {
        self.entry(case).failures.push(text.to_owned());
    }

    pub fn blame(&mut self, case: &Case, describe: impl FnOnce() -> String) {
        self.entry(case).wrong_blame.get_or_insert_with(describe);
    }

    pub fn has_failed(&mut self, case: &Case) -> bool {
        let entry = self.entry(case);
        entry.wrong_blame.is_some() || !entry.failures.is_empty()
    }

    pub fn print(&mut self, case: &Case) {
        let entry = self.entry(case);
        let notes = entry.notes.join(", ");
        let failures: Vec<&str> = entry
            .wrong_blame
            .iter()
            .chain(&entry.failures)
            .map(|text| text.trim_end())
            .collect();
        if failures.is_empty() {
            println!("{case}: passed ({notes})");
        } else {
            println!("{case}: FAILED ({notes})\n- {}", failures.join("\n- "));
        }
    }

    fn entry(&mut self, case: &Case) -> &mut Entry {
        self.by_case.entry(case.to_string()).or_default()
    }
}
