//! Chooses the member for the session, which is the front-end's entrance to the store (`docs/decisions/consensus.md`).
//!
//! Among equally near members that is the leader, where a request takes one hop less. A member that is much nearer is
//! in the front-end's zone, and has each object already. If `--storage-servers` omits the leader, a named member is
//! used.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use kuorum_proto::v1::StatusResponse;
use tokio::time::Instant;

use super::members::LeaderHint;
use super::survey::{SEARCH_INTERVAL, SURVEY_INTERVAL};

/// A member's distance is known after this many round trips, which are measured in quick succession.
const SAMPLES_MIN: usize = 8;
/// The number of round trips that are kept, which cover ten minutes.
const SAMPLES_MAX: usize = 150;
/// Probes refine the first [`SAMPLES_MIN`] samples, and later one sample in this many.
const PROBED_INTERVAL: usize = 16;
/// A session moves to a member that takes at most half as long and saves at least this much.
const SAVING_MIN: Duration = Duration::from_micros(500);
/// A member with this round trip is in another zone.
const FAR: Duration = Duration::from_millis(1);
/// How long a follower is avoided after it has failed. The time doubles if it fails again soon.
const AVOIDED_MIN: Duration = Duration::from_secs(10);
const AVOIDED_MAX: Duration = Duration::from_secs(160);

/// A member, and one of the URLs at which it responds.
#[derive(Clone, Copy)]
pub(crate) struct MemberAddress<'a> {
    pub id: u64,
    pub url: &'a str,
}

/// Why the survey asks a member for its status.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A regular request, which measures the member's distance and lag.
    Sample,
    /// An additional request during the search for a leader.
    Search,
}

/// What a session would do to be at a nearer member. Staying takes only half the advantage that moving does, so that
/// the session does not move back and forth.
#[derive(Clone, Copy)]
enum Step {
    Stay,
    Move,
}

/// A member's response to the survey.
pub(super) struct Answer {
    pub status: StatusResponse,
    pub asked_at: Instant,
    pub round_trip: Duration,
}

impl Answer {
    fn member_id(&self) -> u64 {
        self.status.member.as_ref().map_or(0, |member| member.id)
    }

    pub fn leads(&self) -> bool {
        self.status.leader_id != 0 && self.status.leader_id == self.member_id()
    }
}

/// What is known of the member at each URL.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<String, Report>);

#[derive(Default)]
struct Report {
    /// `None` if the last request has failed.
    answer: Option<Answer>,
    round_trips: VecDeque<Duration>,
    /// The number of round trips that were ever sampled.
    samples: usize,
    sampled: Option<Sampled>,
    /// Whether the member still lacks events that the front-end had one request earlier.
    lags: bool,
    avoided: Option<Avoidance>,
}

/// The last regular request to a member.
struct Sampled {
    ended_at: Instant,
    /// The front-end's revision before the request.
    revision: u64,
}

/// The time for which a member is not chosen, after a session has failed there.
struct Avoidance {
    until: Instant,
    /// Its delay is that of the next avoidance.
    backoff: Backoff,
}

impl Report {
    /// Returns the shortest of the latest round trips, because load only adds to them.
    fn distance(&self) -> Option<Duration> {
        if self.round_trips.len() < SAMPLES_MIN {
            return None;
        }
        self.round_trips.iter().min().copied()
    }

    fn record_round_trip(&mut self, round_trip: Duration) {
        self.samples += 1;
        self.round_trips.push_back(round_trip);
        if self.round_trips.len() > SAMPLES_MAX {
            self.round_trips.pop_front();
        }
    }

    fn is_being_measured(&self) -> bool {
        self.answer.is_some() && self.round_trips.len() < SAMPLES_MIN
    }

    fn is_usable(&self) -> bool {
        let has_leader = self.answer.as_ref().is_some_and(|answer| answer.status.leader_id != 0);
        has_leader && !self.lags && self.avoided.as_ref().is_none_or(|avoided| avoided.until <= Instant::now())
    }
}

impl Reports {
    /// Returns whether the next regular request to `url` is due. It is due sooner while the member's distance is being
    /// measured, or while others name it as the leader, which it is to confirm.
    pub fn is_due(&self, url: &str, is_named_leader: bool) -> bool {
        let Some(report @ Report { sampled: Some(sampled), .. }) = self.0.get(url) else {
            return true;
        };
        let is_hurried = report.is_being_measured() || (is_named_leader && report.answer.is_some());
        let interval = if is_hurried { SEARCH_INTERVAL / 2 } else { SURVEY_INTERVAL };
        sampled.ended_at.elapsed() >= interval
    }

    /// Returns whether the next sample is to be refined by probes.
    pub fn needs_probes(&self, url: &str) -> bool {
        self.0
            .get(url)
            .is_none_or(|report| report.samples < SAMPLES_MIN || report.samples % PROBED_INTERVAL == 0)
    }

    /// Records the outcome of a request before which the front-end was at `revision`.
    pub fn record(&mut self, url: &str, answer: Option<Answer>, purpose: Purpose, revision: u64) {
        let report = self.0.entry(url.to_owned()).or_default();
        if purpose == Purpose::Sample {
            let previous = report.sampled.replace(Sampled { ended_at: Instant::now(), revision });
            report.lags = match (&answer, previous) {
                (Some(answer), Some(previous)) => answer.status.revision < previous.revision,
                _ => false,
            };
            if let Some(answer) = &answer {
                report.record_round_trip(answer.round_trip);
            }
        }
        report.answer = answer;
    }

    /// Records that a session has failed at `url`.
    pub fn avoid(&mut self, url: &str) {
        let report = self.0.entry(url.to_owned()).or_default();
        let now = Instant::now();
        let mut backoff = match &report.avoided {
            Some(last) if now < last.until => return,
            Some(last) if now < last.until + AVOIDED_MAX => last.backoff.clone(),
            _ => Backoff::doubling(AVOIDED_MIN, AVOIDED_MAX),
        };

        let until = now + backoff.delay();
        backoff.grow();
        report.avoided = Some(Avoidance { until, backoff });
    }

    pub fn retain(&mut self, is_known: impl Fn(&String) -> bool) {
        self.0.retain(|url, _| is_known(url));
    }

    fn distance(&self, url: &str) -> Option<Duration> {
        self.0.get(url)?.distance()
    }

    /// Returns whether the member has a leader, is current, and has not failed lately.
    pub fn is_usable(&self, url: &str) -> bool {
        self.0.get(url).is_some_and(Report::is_usable)
    }

    pub fn is_far(&self, url: &str) -> bool {
        self.distance(url).is_some_and(|distance| distance >= FAR)
    }

    /// Returns the leader's latest round trip, if it was asked within the last `period` and answered that it leads.
    pub fn recent_round_trip(&self, leader: &LeaderHint, period: Duration) -> Option<Duration> {
        let answer = self.0.get(&leader.url)?.answer.as_ref()?;
        if !answer.leads() || answer.asked_at.elapsed() > period {
            return None;
        }
        Some(answer.round_trip)
    }

    /// Returns the best URL for a session. `named` are the URLs of `--storage-servers`, `leader` is an address at which
    /// the leader is known to respond, and `current` is the URL of the present session.
    pub fn choose<'a>(
        &'a self,
        named: &'a [String],
        leader: Option<MemberAddress<'a>>,
        current: Option<&'a str>,
    ) -> Option<&'a str> {
        let is_named = |url: &str| named.iter().any(|named| named == url);
        let named_leader = leader.and_then(|leader| self.named_url(named, leader));

        // If distances do not decide, a named member comes before a learned one, and the leader before a follower.
        let mut choice = named_leader
            .or(current.filter(|url| is_named(url)))
            .or_else(|| self.nearest(is_named))
            .or(leader.map(|leader| leader.url))
            .or(current)?;

        // The session stays until that member's distance is known, and afterwards if its own member is nearer.
        let is_undecided = self.0.get(choice).is_some_and(Report::is_being_measured);
        if let Some(current) = current
            && (is_undecided || self.is_nearer(current, choice, Step::Stay))
        {
            choice = current;
        }

        match self.nearest(|_| true) {
            Some(nearest) if self.is_nearer(nearest, choice, Step::Move) => Some(nearest),
            _ => Some(choice),
        }
    }

    /// Returns the URL of `member` among the `named` ones, which need not be the URL at which it is known.
    fn named_url<'a>(&self, named: &'a [String], member: MemberAddress<'a>) -> Option<&'a str> {
        if named.iter().any(|url| url == member.url) {
            return Some(member.url);
        }

        named.iter().map(String::as_str).find(|url| {
            let answer = self.0.get(*url).and_then(|report| report.answer.as_ref());
            answer.is_some_and(|answer| answer.member_id() == member.id)
        })
    }

    fn nearest(&self, is_allowed: impl Fn(&str) -> bool) -> Option<&str> {
        let usable = self.0.iter().filter(|(url, report)| is_allowed(url) && report.is_usable());
        usable
            .min_by_key(|(_, report)| report.distance().unwrap_or(Duration::MAX))
            .map(|(url, _)| url.as_str())
    }

    /// Returns whether `url` is known to be nearer than `other` by enough to justify `step`.
    fn is_nearer(&self, url: &str, other: &str, step: Step) -> bool {
        let (Some(own), Some(other)) = (self.distance(url), self.distance(other)) else {
            return false;
        };

        let saving_min = match step {
            Step::Move => own.max(SAVING_MIN),
            Step::Stay => own.max(SAVING_MIN) / 2,
        };
        other >= own + saving_min
    }
}

#[cfg(test)]
mod tests {
    use kuorum_proto::v1::Member;

    use super::*;

    const URLS: [&str; 3] = ["leader", "b", "c"];

    fn answer(id: u64, micros: u64) -> Answer {
        let member = Some(Member { id, ..Member::default() });
        let status = StatusResponse {
            member,
            leader_id: 1,
            revision: 10,
            ..StatusResponse::default()
        };
        Answer {
            status,
            asked_at: Instant::now(),
            round_trip: Duration::from_micros(micros),
        }
    }

    fn measured(micros: [u64; 3]) -> Reports {
        let mut reports = Reports::default();
        for ((url, micros), id) in URLS.into_iter().zip(micros).zip(1..) {
            (0..SAMPLES_MIN).for_each(|_| reports.record(url, Some(answer(id, micros)), Purpose::Sample, 10));
        }
        reports
    }

    fn choice(reports: &Reports, named: &[&str], current: &str) -> String {
        let named: Vec<String> = named.iter().map(|url| (*url).to_owned()).collect();
        reports
            .choose(&named, Some(MemberAddress { id: 1, url: "leader" }), Some(current))
            .unwrap()
            .to_owned()
    }

    #[test]
    fn the_leader_is_used_unless_another_member_is_much_nearer() {
        for (micros, from_leader, from_follower) in [
            ([300, 100, 100], "leader", "leader"),
            ([500, 100, 500], "leader", "b"),
            ([2200, 200, 2200], "b", "b"),
            ([100_000, 90_000, 100_000], "leader", "leader"),
            ([100_000, 20_000, 200], "c", "c"),
        ] {
            let chosen = ["leader", "b"].map(|current| choice(&measured(micros), &URLS, current));
            assert_eq!(chosen, [from_leader, from_follower], "{micros:?}");
        }
    }

    #[test]
    fn load_does_not_make_the_leader_look_far() {
        let mut reports = measured([100; 3]);
        (0..SAMPLES_MAX / 2).for_each(|_| reports.record("leader", Some(answer(1, 50_000)), Purpose::Sample, 10));
        assert_eq!(choice(&reports, &URLS, "leader"), "leader");
    }

    #[test]
    fn a_leader_that_is_slow_to_report_its_status_keeps_the_session() {
        let mut reports = measured([100; 3]);
        for _ in 0..3 * SAMPLES_MAX {
            let micros = if reports.needs_probes("leader") { 100 } else { 2000 };
            reports.record("leader", Some(answer(1, micros)), Purpose::Sample, 10);
            assert_eq!(choice(&reports, &URLS, "b"), "leader");
        }
    }

    #[test]
    fn a_named_member_is_preferred_to_a_leader_that_was_learned() {
        let mut reports = measured([100; 3]);
        assert_eq!(["leader", "b", "c"].map(|current| choice(&reports, &["b"], current)), ["b"; 3]);
        for _ in 0..SAMPLES_MIN {
            assert_eq!(choice(&reports, &["b", "alias"], "b"), "b", "the leader's named address is not measured yet");
            reports.record("alias", Some(answer(1, 100)), Purpose::Sample, 10);
        }
        assert_eq!(choice(&reports, &["b", "alias"], "b"), "alias");
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_lags_or_has_failed_is_not_chosen() {
        let mut reports = measured([20_000, 200, 20_000]);
        for avoided in [AVOIDED_MIN, 2 * AVOIDED_MIN] {
            reports.avoid("b");
            tokio::time::advance(avoided - Duration::from_secs(1)).await;
            assert_eq!(choice(&reports, &URLS, "leader"), "leader");
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(choice(&reports, &URLS, "leader"), "b");
        }

        for expected in ["b", "leader"] {
            reports.record("b", Some(answer(2, 200)), Purpose::Sample, 11);
            assert_eq!(choice(&reports, &URLS, "leader"), expected);
        }
    }
}
