//! Reports what `ctl snapshot save --skip-damaged` could not save.

use kuorum_storage::snapshot::Loss;
use serde_json::{Value, json};

fn text(key: &[u8]) -> String {
    key.escape_ascii().to_string()
}

/// Prints a line for each lost range and key.
pub fn print(loss: &Loss) {
    for range in &loss.ranges {
        let after = range.after.as_deref().map_or_else(|| "the start".to_owned(), text);
        let before = range.before.as_deref().map_or_else(|| "the end".to_owned(), text);
        println!("Damaged range: between {after} and {before}");
    }

    for key in &loss.keys {
        println!("Lost key: {}", text(key));
    }
}

pub fn to_json(loss: &Loss) -> Value {
    let bound = |key: &Option<Vec<u8>>| key.as_deref().map(text);
    let ranges = loss
        .ranges
        .iter()
        .map(|range| json!({"after": bound(&range.after), "before": bound(&range.before)}));
    json!({
        "ranges": Value::from_iter(ranges), "keys": Value::from_iter(loss.keys.iter().map(|key| text(key))),
        "saved_keys": loss.saved_keys, "missing_keys": loss.missing_keys, "skipped_entries": loss.skipped_entries,
        "may_be_outdated": loss.may_be_outdated,
    })
}

/// Returns the error with which the command exits.
pub fn summary(loss: &Loss) -> String {
    let keys = match loss.missing_keys {
        Some(missing) => format!("{} of {} keys", loss.saved_keys, loss.saved_keys + missing),
        None => format!("{} keys of an unknown number", loss.saved_keys),
    };
    let log = match loss.skipped_entries {
        Some(0) => String::new(),
        Some(entries) => format!(", and lacks the writes at the end of the Raft log (entries: {entries})"),
        None => ", and lacks the writes that only the Raft log has".to_owned(),
    };

    let outdated = if loss.may_be_outdated {
        " The database's manifest is damaged, so any key may be outdated."
    } else {
        ""
    };
    format!(
        "the snapshot was saved, but is incomplete: it has {keys}{log}.{outdated} Keep the data directory, and prefer \
         another member or a recent backup"
    )
}
