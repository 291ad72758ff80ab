//! Decides the next step of one election. Candidates are pinged first, and those that respond in time can win.
//! Upstream: `reconcileElectionStep`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kuorum_kinds::builtin::coordination_v1::lease::OLDEST_EMULATION_VERSION;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::coordination_v1::{Lease, LeaseSpec};
use kuorum_schema::time::Timestamp;
use kuorum_schema::value::name::{
    BINARY_VERSION, EMULATION_VERSION, LEASE_NAME, PING_TIME, RENEW_TIME, SPEC, STRATEGY,
};
use kuorum_schema::value::{Name, ToValue};
use semver::{BuildMetadata, Version};

/// How long a candidate has to respond to a ping, and how long its response counts.
pub const ELECTION_TIME: Duration = Duration::from_secs(5);
/// A candidate expires if it is not renewed for this long. It is pinged after half of that.
const CANDIDATE_LIFETIME: Duration = Duration::from_secs(30 * 60);
/// How long a winner has to take over the Lease.
const FIRST_LEASE_SECONDS: i64 = 5;

#[derive(Debug, PartialEq)]
pub struct Candidate {
    pub name: String,
    pub resource_version: String,
    pub lease: String,
    strategy: String,
    binary: Option<Version>,
    emulation: Option<Version>,
    created: SystemTime,
    pub pinged: Option<SystemTime>,
    pub renewed: Option<SystemTime>,
    /// The later of `pingTime` and `renewTime`, by the clocks of their writers.
    last_written: Option<SystemTime>,
}

#[derive(Debug, PartialEq)]
pub enum Step<'a> {
    Wait,
    Ping(Vec<&'a Candidate>),
    /// The Lease gets this spec.
    Write(Value),
}

pub fn parse_time(text: &str) -> Option<SystemTime> {
    let Timestamp { seconds, nanos } = Timestamp::parse(text).ok()?;
    Some(UNIX_EPOCH + Duration::new(seconds.try_into().unwrap_or(0), nanos))
}

pub fn format_time(time: SystemTime) -> String {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp {
        seconds: elapsed.as_secs().cast_signed(),
        nanos: elapsed.subsec_nanos(),
    }
    .to_rfc3339_micro()
}

/// Whether `time` is less than `age` ago.
fn is_within(time: Option<SystemTime>, age: Duration, now: SystemTime) -> bool {
    time.is_some_and(|time| time + age > now)
}

impl Candidate {
    pub fn new(object: &Value) -> Self {
        let meta = object_meta(object);
        let text = |field: Name| object[SPEC][field].as_str().unwrap_or_default();
        let version = |field| Some(Version { build: BuildMetadata::EMPTY, ..text(field).parse().ok()? });
        Candidate {
            name: meta.name().to_owned(),
            resource_version: meta.resource_version().to_owned(),
            lease: text(LEASE_NAME).to_owned(),
            strategy: text(STRATEGY).to_owned(),
            binary: version(BINARY_VERSION),
            emulation: version(EMULATION_VERSION),
            created: parse_time(meta.creation_timestamp()).unwrap_or(UNIX_EPOCH),
            pinged: parse_time(text(PING_TIME)),
            renewed: parse_time(text(RENEW_TIME)),
            last_written: parse_time(text(PING_TIME)).max(parse_time(text(RENEW_TIME))),
        }
    }

    pub fn is_expired(&self, now: SystemTime) -> bool {
        !is_within(self.renewed, CANDIDATE_LIFETIME, now)
    }

    /// Whether it has expired and can be deleted. A new one may be about to set its time of renewal.
    pub fn is_abandoned(&self, now: SystemTime) -> bool {
        self.is_expired(now) && !is_within(Some(self.created), CANDIDATE_LIFETIME, now)
    }

    /// client-go answers only a ping that is later than its `renewTime`, which may be in this front-end's future. A
    /// ping must also differ from the previous one, or it would not be observed.
    pub fn ping_time(&self, now: SystemTime) -> SystemTime {
        self.last_written
            .map_or(now, |written| now.max(written + Duration::from_micros(1)))
    }

    fn has_responded(&self) -> bool {
        self.renewed >= self.pinged
    }
}

/// `renewed` is when the Lease was last renewed. It and the candidates' times are on the clock of `now`.
pub fn next_step<'a>(
    candidates: &'a [Candidate],
    lease: Option<&Value>,
    renewed: Option<SystemTime>,
    now: SystemTime,
) -> Step<'a> {
    let all: Vec<&Candidate> = candidates.iter().collect();
    let spec = Lease::of(lease.unwrap_or(&Value::Null)).spec();
    let holder = holder(spec, renewed, now);
    if all.is_empty() || !needs_election(&all, holder, now) {
        return Step::Wait;
    }

    let is_recent = |time| is_within(time, ELECTION_TIME, now);
    let (present, absent): (Vec<&Candidate>, Vec<_>) = all.iter().partition(|candidate| is_recent(candidate.renewed));
    let unasked: Vec<_> = absent
        .into_iter()
        .filter(|candidate| candidate.has_responded() && !is_recent(candidate.pinged))
        .collect();
    if !unasked.is_empty() {
        return Step::Ping(unasked);
    }

    let may_respond = all
        .iter()
        .any(|candidate| !candidate.has_responded() && is_recent(candidate.pinged));
    if may_respond {
        return Step::Wait;
    }

    let Some(strategy) = strategy(&present) else { return Step::Wait };
    let decided = decide(spec, holder, strategy, &present, now);
    if decided == **spec { Step::Wait } else { Step::Write(decided) }
}

/// Returns the holder, unless the Lease has expired.
fn holder(spec: &LeaseSpec, renewed: Option<SystemTime>, now: SystemTime) -> Option<&str> {
    let duration = Duration::from_secs(spec.lease_duration_seconds()?.try_into().ok()?);
    spec.holder_identity()
        .filter(|holder| !holder.is_empty() && is_within(renewed, duration, now))
}

fn needs_election(candidates: &[&Candidate], holder: Option<&str>, now: SystemTime) -> bool {
    let Some(holder) = holder else { return true };
    let best = strategy(candidates).and_then(|strategy| winner(strategy, candidates));
    best.is_some_and(|best| best.name != holder)
        || candidates
            .iter()
            .any(|candidate| !is_within(candidate.renewed, CANDIDATE_LIFETIME / 2, now))
}

/// Returns the strategy of the newest binaries, if they agree.
fn strategy<'a>(candidates: &[&'a Candidate]) -> Option<&'a str> {
    let newest = candidates.iter().max_by_key(|candidate| &candidate.binary)?;
    let agrees = candidates
        .iter()
        .all(|other| other.binary != newest.binary || other.strategy == newest.strategy);
    agrees.then_some(&newest.strategy)
}

/// Any other strategy is that of another controller.
fn winner<'a>(strategy: &str, candidates: &[&'a Candidate]) -> Option<&'a Candidate> {
    let eligible = candidates
        .iter()
        .filter(|candidate| strategy == OLDEST_EMULATION_VERSION && candidate.emulation.is_some());
    eligible
        .min_by_key(|candidate| (&candidate.emulation, &candidate.binary, candidate.created))
        .copied()
}

fn decide(
    current: &LeaseSpec,
    holder: Option<&str>,
    strategy: &str,
    candidates: &[&Candidate],
    now: SystemTime,
) -> Value {
    let mut decided = current.to_value();
    let spec = LeaseSpec::of_mut(&mut decided);
    spec.strategy_mut().set(strategy);

    match winner(strategy, candidates).map(|winner| winner.name.as_str()) {
        Some(winner) if current.holder_identity() == Some(winner) => {}
        // The holder sees this when it renews the Lease, and steps down.
        Some(winner) if holder.is_some() => spec.preferred_holder_mut().set(winner),
        Some(winner) => {
            spec.holder_identity_mut().set(winner);
            spec.renew_time_mut().set(format_time(now));
            spec.lease_duration_seconds_mut().set(FIRST_LEASE_SECONDS);
            spec.preferred_holder_mut().remove();
            spec.acquire_time_mut().remove();
        }
        None => {}
    }
    decided
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    fn candidate(name: &str, version: &str, pinged: Option<u64>, renewed: u64) -> Candidate {
        let spec = json!({"strategy": OLDEST_EMULATION_VERSION, "binaryVersion": version, "emulationVersion": version});
        let candidate = Candidate::new(&json!({"metadata": {"name": name}, "spec": spec}));
        Candidate {
            pinged: pinged.map(at),
            renewed: Some(at(renewed)),
            ..candidate
        }
    }

    fn outcome(candidates: &[Candidate], lease: Option<&Value>, now: u64) -> String {
        match next_step(candidates, lease, Some(at(10)), at(now)) {
            Step::Wait => "wait".to_owned(),
            Step::Ping(pinged) => pinged
                .iter()
                .fold("ping".to_owned(), |text, pinged| format!("{text} {}", pinged.name)),
            Step::Write(spec) => format!("{} then {}", spec["holderIdentity"], spec["preferredHolder"]),
        }
    }

    #[test]
    fn a_ping_is_later_than_the_renewal_of_a_candidate_whose_clock_is_ahead() {
        let candidate = Candidate::new(&json!({"spec": {"renewTime": format_time(at(100))}}));
        assert!(parse_time(&format_time(candidate.ping_time(at(10)))) > Some(at(100)));
        assert_eq!(candidate.ping_time(at(200)), at(200));
    }

    #[test]
    fn the_oldest_version_that_responds_wins() {
        let pair = |pinged, old_renewed, new_renewed| {
            [candidate("new", "1.36.0", pinged, new_renewed), candidate("old", "1.35.0", pinged, old_renewed)]
        };
        assert_eq!(outcome(&pair(None, 0, 0), None, 10), "ping new old");
        assert_eq!(outcome(&pair(Some(10), 0, 12), None, 13), "wait");
        assert_eq!(outcome(&pair(Some(10), 11, 12), None, 13), r#""old" then null"#);
        assert_eq!(outcome(&pair(Some(10), 0, 12), None, 16), r#""new" then null"#);

        let held_by = |holder: &str| json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": format_time(at(10))}});
        assert_eq!(outcome(&pair(None, 0, 0), Some(&held_by("old")), 13), "wait");
        assert_eq!(outcome(&pair(Some(10), 11, 12), Some(&held_by("new")), 13), r#""new" then "old""#);
        assert_eq!(outcome(&pair(Some(30), 0, 32), Some(&held_by("old")), 36), r#""new" then null"#);
    }
}
