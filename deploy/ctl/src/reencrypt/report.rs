//! Decides from the store's counts which resources are re-encrypted, and prints that.

use anyhow::{Result, ensure};
use kuorum_encryption::Keyring;
use kuorum_encryption::census::{self as counts, Census, Count, State};
use kuorum_encryption::config::ResourcePattern;
use serde_json::{Value, json};

use crate::Output;
use crate::census::{RESTORE_KEY, describe, is_current, unmatched};
use crate::cli::terminal::printable;
use crate::cluster::print_json;

/// A migration that has ended.
pub struct Migrated {
    pub resource: String,
    pub failure: Option<String>,
}

/// The outcome for one resource.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    resource: String,
    provider: String,
    /// The number of objects that are stored with `provider`.
    objects: u64,
    /// Why the resource is not done.
    errors: Vec<String>,
}

/// Prints the outcome, and fails unless all stored values have the key of the file. If resources were `named`, the
/// others get only a warning.
pub fn print(migrated: Vec<Migrated>, named: &[String], census: &Census, keyring: &Keyring, out: Output) -> Result<()> {
    let unmatched = unmatched(&keyring.patterns(), &census.resources);
    for name in &unmatched {
        eprintln!("warning: {name}");
    }

    let is_selected = |count: &&Count| named.is_empty() || named.contains(&count.resource);
    let (selected, others): (Vec<&Count>, Vec<&Count>) = census.counts.iter().partition(is_selected);
    for count in others.into_iter().filter(|count| !is_current(count, keyring)) {
        eprintln!("warning: {}: {}", printable(&count.resource), describe(count, keyring));
    }

    let rows = rows(migrated, &selected, keyring);
    match out {
        Output::Table => rows.iter().for_each(Row::print),
        Output::Json => {
            let resources = Vec::from_iter(rows.iter().map(Row::to_json));
            let unmatched = Vec::from_iter(unmatched.iter().map(|name| name.pattern.to_string()));
            print_json(&json!({"resources": resources, "unmatched": unmatched}));
        }
    }

    ensure!(!rows.is_empty(), "the encryption configuration covers no resource that the cluster serves");
    let failed = rows.iter().filter(|row| !row.errors.is_empty()).count();
    ensure!(failed == 0, "{failed} resources were not re-encrypted. Remove the cause, and run this again");
    Ok(())
}

/// Returns a row for each migration, and for each other resource with values that are not current.
fn rows(migrated: Vec<Migrated>, counts: &[&Count], keyring: &Keyring) -> Vec<Row> {
    let mut rows = Vec::new();
    for Migrated { resource, failure } in migrated {
        rows.push(Row {
            errors: Vec::from_iter(failure),
            ..Row::new(&resource, keyring)
        });
    }

    let served = rows.len();
    for count in counts {
        let position = rows.iter().position(|row| row.resource == count.resource);
        if is_current(count, keyring) {
            if let Some(position) = position {
                rows[position].objects += count.objects;
            }
            continue;
        }

        let position = position.unwrap_or_else(|| {
            rows.push(Row::new(&count.resource, keyring));
            rows.len() - 1
        });
        let left = describe(count, keyring);
        rows[position].errors.push(match count.state {
            State::Unreadable => format!("{left}. {RESTORE_KEY}"),
            _ if position >= served => format!("{left}. Turn on its API, or serve a version of its CRD"),
            _ => left,
        });
    }
    rows
}

impl Row {
    fn new(resource: &str, keyring: &Keyring) -> Self {
        Row {
            resource: resource.to_owned(),
            provider: keyring.write_key(&ResourcePattern::parse(resource)).provider,
            objects: 0,
            errors: Vec::new(),
        }
    }

    fn print(&self) {
        let resource = printable(&self.resource);
        if self.errors.is_empty() {
            println!("{resource}: {}", counts::describe(self.objects, &self.provider));
        }
        for error in &self.errors {
            println!("{resource}: failed: {}", printable(error));
        }
    }

    fn to_json(&self) -> Value {
        let Row { resource, provider, objects, errors } = self;
        if errors.is_empty() {
            json!({"resource": resource, "provider": provider, "objects": objects})
        } else {
            json!({"resource": resource, "provider": provider, "error": errors.join("; ")})
        }
    }
}
