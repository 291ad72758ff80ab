//! Formats the plan of a recovery and what has become of it, and decides whether it has succeeded.

use std::collections::BTreeMap;

use crate::cli::table::Table;
use crate::cli::terminal::printable;
use anyhow::{Result, ensure};
use kuorum_backup::format_time;
use kuorum_platform::shell;
use kuorum_recovery::{Action, ObjectId, Outcome, Plan, Selection};
use serde_json::{Value, json};

const ACTIONS: [&str; 6] = ["create", "overwrite", "patch", "keep", "skip", "fail"];

pub(super) struct Report {
    targets: Vec<ObjectId>,
    revision: u64,
    time: Option<String>,
    deleted_at: Option<String>,
    pub warnings: Vec<String>,
    /// Objects are known to be missing from the plan.
    lacks_objects: bool,
    /// A pending deletion is about to delete data.
    endangers_data: bool,
    rows: Vec<Row>,
}

struct Row {
    id: ObjectId,
    action: Action,
    needed_by: Option<ObjectId>,
    /// What the plan has foreseen.
    notes: Vec<String>,
    /// What it has not.
    surprises: Vec<String>,
    is_partial: bool,
}

/// Returns "1 object" or "2 objects".
pub(in crate::undo) fn objects(count: usize) -> String {
    format!("{count} object{}", if count == 1 { "" } else { "s" })
}

impl Row {
    fn action(&self) -> &'static str {
        match self.action {
            Action::Create => "create",
            Action::Overwrite => "overwrite",
            Action::Patch => "patch",
            Action::Keep { .. } => "keep",
            Action::Skip(_) => "skip",
            Action::Blocked(_) => "fail",
        }
    }

    /// Returns the reason for the action, followed by the notes.
    fn reason(&self) -> String {
        let reason = match &self.action {
            Action::Create | Action::Overwrite | Action::Patch => {
                self.needed_by.as_ref().map(|id| format!("{id} needs it"))
            }
            Action::Keep { differs: false } => Some("it exists".to_owned()),
            Action::Keep { differs: true } => Some("it exists and differs; see --overwrite".to_owned()),
            Action::Skip(reason) => Some((*reason).to_owned()),
            Action::Blocked(reason) => return reason.clone(),
        };
        Vec::from_iter(reason.iter().chain(&self.notes).map(String::as_str)).join("; ")
    }
}

impl Report {
    pub fn new(selection: &Selection, plan: &Plan) -> Self {
        let rows = plan.steps.iter().map(|step| Row {
            id: step.id.clone(),
            action: step.action.clone(),
            needed_by: step.needed_by.clone(),
            notes: step.notes.clone(),
            surprises: Vec::new(),
            is_partial: false,
        });

        Self {
            targets: selection.targets.iter().cloned().collect(),
            revision: selection.revision,
            time: selection.time_ms.map(format_time),
            deleted_at: selection.deleted_at_ms.map(format_time),
            warnings: plan.warnings.clone(),
            lacks_objects: selection.is_partial,
            endangers_data: !plan.endangered.is_empty(),
            rows: rows.collect(),
        }
    }

    pub fn record(&mut self, outcomes: Vec<Outcome>) {
        for (row, outcome) in self.rows.iter_mut().zip(outcomes) {
            row.surprises = outcome
                .warnings
                .into_iter()
                .filter(|warning| !row.notes.contains(warning))
                .collect();
            row.action = outcome.action;
            row.is_partial = outcome.is_partial;
        }
    }

    /// Returns the number of objects for each of [`ACTIONS`].
    fn counts(&self) -> [usize; 6] {
        ACTIONS.map(|name| self.rows.iter().filter(|row| row.action() == name).count())
    }

    /// Continues a sentence that starts with "This".
    pub fn effect(&self) -> String {
        match self.counts() {
            [created, overwritten, 0, ..] => format!("creates {created} and overwrites {}", objects(overwritten)),
            [created, overwritten, patched, ..] => {
                format!("creates {created}, overwrites {overwritten} and patches {}", objects(patched))
            }
        }
    }

    /// Formats the plan. Objects that need no attention are counted by resource.
    pub fn plan(&self) -> String {
        let mut table = Table::new(["ACTION", "OBJECT", "NAMESPACE", "REASON"]);
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for row @ Row { id, .. } in &self.rows {
            if row.action.is_routine() && row.notes.is_empty() {
                groups
                    .entry((row.action(), &id.resource, &id.namespace, row.reason()))
                    .or_default()
                    .push(&id.name);
            } else {
                let object = format!("{}/{}", id.resource, shell::quote(&id.name));
                table.row([row.action(), &object, &id.namespace, &row.reason()].map(str::to_owned));
            }
        }

        for ((action, resource, namespace, reason), names) in groups {
            let objects = match names[..] {
                [name] => format!("{resource}/{}", shell::quote(name)),
                _ => format!("{} {resource}", names.len()),
            };
            table.row([action, &objects, namespace, &reason].map(str::to_owned));
        }

        let (subject, deletion) = match &self.targets[..] {
            [target] => (target.to_string(), "its deletion"),
            targets => (objects(targets.len()), "the first deletion"),
        };
        let when = match (&self.deleted_at, &self.time) {
            (Some(time), _) => format!(", just before {deletion} at {time}"),
            (None, Some(time)) => format!(", written at {time}"),
            (None, None) => String::new(),
        };
        let warnings = self
            .warnings
            .iter()
            .fold(String::new(), |text, warning| text + &format!("Warning: {}.\n", printable(warning)));
        format!("Plan to recover {subject} as of revision {}{when}:\n{table}{warnings}", self.revision)
    }

    /// Formats what the plan has not foreseen, the failures and the totals.
    pub fn outcome(&self, was_applied: bool) -> String {
        let mut lines = Vec::new();
        if was_applied {
            for row @ Row { id, .. } in &self.rows {
                for warning in &row.surprises {
                    lines.push(format!("Warning: {id}: {}", printable(warning)));
                }
                if let Action::Blocked(reason) = &row.action {
                    lines.push(format!("Not recovered: {id}: {}", printable(reason)));
                }
            }
        }

        let [created, overwritten, patched, kept, skipped, failed] = self.counts();
        let patched = if patched == 0 {
            String::new()
        } else {
            format!(", {patched} patched")
        };
        lines.push(format!(
            "{created} created, {overwritten} overwritten, {kept} kept, {skipped} skipped, {failed} failed{patched}\n"
        ));
        lines.join("\n")
    }

    /// Fails if the result is known to be partial.
    pub fn check(&self) -> Result<()> {
        let [.., failed] = self.counts();
        let advice = match self.endangers_data {
            true => "Do not let the deletion end before you have set Retain as the plan's warnings say",
            false => "Remove the cause, and run this again",
        };
        ensure!(failed == 0, "{} could not be recovered. {advice}", objects(failed));

        let partial = self.rows.iter().filter(|row| row.is_partial).count();
        ensure!(partial == 0, "{} did not return as planned: see the warnings", objects(partial));
        ensure!(
            !self.lacks_objects,
            "the recovery is partial, since the history lacks objects or they are unreadable: see the plan's warnings"
        );
        Ok(())
    }

    pub fn to_json(&self, dry_run: bool) -> Value {
        let objects = self.rows.iter().map(|row| {
            json!({
                "resource": row.id.resource,
                "namespace": row.id.namespace,
                "name": row.id.name,
                "action": row.action(),
                "reason": row.reason(),
                "warnings": Vec::from_iter(row.notes.iter().chain(&row.surprises)),
            })
        });

        json!({
            "revision": self.revision,
            "time": self.time,
            "deletedAt": self.deleted_at,
            "dryRun": dry_run,
            "partial": self.check().is_err(),
            "warnings": self.warnings,
            "counts": BTreeMap::from_iter(ACTIONS.into_iter().zip(self.counts())),
            "objects": objects.collect::<Value>(),
        })
    }
}
