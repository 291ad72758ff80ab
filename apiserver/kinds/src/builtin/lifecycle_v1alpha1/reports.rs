//! Validation of `status.responders` of an Eviction, where the active responder reports its progress.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    COMPLETION_TIME, EXPECTED_COMPLETION_TIME, HEARTBEAT_TIME, MESSAGE, RESPONDERS, START_TIME,
};

use super::responders::{self, ACTIVE, name};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::{internal, table};

/// How far a responder's clock may be from the server's.
pub const CLOCK_SKEW_SECONDS: i64 = 30;
const DURATION_SECONDS_MAX: i64 = 10 * 365 * 24 * 60 * 60;
/// Go's zero time, which a request can spell out.
const YEAR_ONE: i64 = -62_135_596_800;

/// An item of the list, with its times in seconds since 1970.
#[derive(Default, PartialEq)]
pub struct Report<'a> {
    pub start: Option<i64>,
    pub heartbeat: Option<i64>,
    pub expected_completion: Option<i64>,
    pub completion: Option<i64>,
    pub message: Option<&'a str>,
}

impl<'a> Report<'a> {
    /// Returns the report of a responder. Of several, the last counts.
    pub fn find(status: &'a Value, responder: &str) -> Option<Self> {
        items(status).iter().rfind(|item| name(item) == responder).map(Report::of)
    }

    fn of(item: &'a Value) -> Self {
        let time = |field: Name| item[field].as_str().map(|text| table::unix_seconds(text).unwrap_or(YEAR_ONE));
        Report {
            start: time(START_TIME),
            heartbeat: time(HEARTBEAT_TIME),
            expected_completion: time(EXPECTED_COMPLETION_TIME),
            completion: time(COMPLETION_TIME),
            message: item[MESSAGE].as_str(),
        }
    }
}

fn items(status: &Value) -> &[Value] {
    Items::<&Value>::of(&status[RESPONDERS]).as_slice()
}

/// Upstream: `ValidateEvictionStatusResponders`.
pub fn validate(status: &Value, old: &Value, now: i64, errors: &mut Errors) {
    let reports = items(status);
    let targets = responders::of(status);
    let path = Path::new("status.responders");
    if let Some(detail) = mismatch(reports, targets) {
        let rendered = internal::render_list("ResponderStatus", status.as_sent(RESPONDERS));
        return errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
    if !responders::is_well_formed(reports) {
        return;
    }

    for (i, item) in reports.iter().enumerate() {
        let is_active = targets
            .iter()
            .any(|target| name(target) == name(item) && responders::state(target) == ACTIVE);

        let new = Report::of(item);
        let old = Report::find(old, name(item));
        let path = path.index(i);
        if !is_active && old.as_ref().is_some_and(|old| *old != new) {
            errors.push(FieldError::invalid_rendered(
                path,
                &internal::render("ResponderStatus", item),
                "field is immutable",
            ));
            continue;
        }

        let update = Update { item, new, old: old.unwrap_or_default(), now, path };
        errors.extend(update.start(is_active));
        errors.extend(
            [update.heartbeat(), update.expected_completion(), update.completion()]
                .into_iter()
                .flatten(),
        );
    }
}

fn mismatch(reports: &[Value], targets: &[Value]) -> Option<&'static str> {
    if reports.len() != targets.len() {
        return Some("must be the same length as status.targetResponders and contain the same keys");
    }
    (!responders::has_names_of(reports, targets)).then_some("must contain the same keys as status.targetResponders")
}

/// A write of one report. Tags forbid changing the start and the completion once they are set.
struct Update<'a> {
    item: &'a Value,
    new: Report<'a>,
    old: Report<'a>,
    now: i64,
    path: Path<'a>,
}

impl Update<'_> {
    fn start(&self, is_active: bool) -> Option<FieldError> {
        match (self.old.start, self.new.start) {
            (None, None) if is_active => {
                Some(FieldError::required(self.path.child(START_TIME), "is required for an active responder"))
            }
            (None, Some(time)) => self.not_present(START_TIME, time),
            _ => None,
        }
    }

    fn heartbeat(&self) -> Option<FieldError> {
        match (self.old.heartbeat, self.new.heartbeat) {
            (old, new) if old == new => None,
            (_, None) => Some(FieldError::required(self.path.child(HEARTBEAT_TIME), "is required once set")),
            (Some(old), Some(time)) if time < old && self.new.start.is_some() => {
                Some(self.invalid(HEARTBEAT_TIME, "cannot be decreased"))
            }
            (_, Some(time)) => self
                .before_start(HEARTBEAT_TIME, time)
                .or_else(|| self.not_present(HEARTBEAT_TIME, time)),
        }
    }

    fn expected_completion(&self) -> Option<FieldError> {
        let field = EXPECTED_COMPLETION_TIME;
        let time = self
            .new
            .expected_completion
            .filter(|time| self.old.expected_completion != Some(*time))?;
        self.before_start(field, time).or_else(|| match time - self.now {
            left if left <= -CLOCK_SKEW_SECONDS => Some(self.invalid(field, "cannot be set to the past time")),
            left if left > DURATION_SECONDS_MAX => Some(self.invalid(field, "must complete within 10 years")),
            _ => None,
        })
    }

    fn completion(&self) -> Option<FieldError> {
        match (self.old.completion, self.new.completion?) {
            (None, time) => self
                .before_start(COMPLETION_TIME, time)
                .or_else(|| self.not_present(COMPLETION_TIME, time)),
            (Some(old), time) if old == time => self.before_start(COMPLETION_TIME, time),
            _ => None,
        }
    }

    fn before_start(&self, field: Name, time: i64) -> Option<FieldError> {
        let start_path = self.path.child(START_TIME);
        match self.new.start {
            None => Some(self.invalid(field, &format!("cannot be set before {start_path} is set"))),
            Some(start) => (time < start).then(|| self.invalid(field, &format!("must occur after {start_path}"))),
        }
    }

    /// `now` has been rounded down, so the range is open only at its lower end.
    fn not_present(&self, field: Name, time: i64) -> Option<FieldError> {
        let is_present = (1 - CLOCK_SKEW_SECONDS..=CLOCK_SKEW_SECONDS).contains(&(time - self.now));
        (!is_present).then(|| self.invalid(field, "must be set to the present time"))
    }

    fn invalid(&self, field: Name, detail: &str) -> FieldError {
        FieldError::invalid(self.path.child(field), &self.item[field], detail)
    }
}
