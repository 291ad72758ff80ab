//! Tests of priority levels, their configuration and their metrics.

use std::sync::atomic::AtomicUsize;
use std::task::Wake;

use kuorum_schema::json;
use kuorum_schema::request::{Attributes, User};

use super::*;
use crate::{SECOND, dump, scrape};

impl dump::Describe for &'static str {
    fn describe(&self) -> dump::RequestDetails {
        dump::RequestDetails {
            user: (*self).to_owned(),
            verb: "get".to_owned(),
            ..Default::default()
        }
    }
}

struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn bootstrap_levels() -> Vec<PriorityLevel> {
    bootstrap::priority_levels()
        .iter()
        .map(|level| PriorityLevel::from_json(&level.object).unwrap())
        .collect()
}

fn bootstrap_schemas() -> Vec<FlowSchema> {
    bootstrap::flow_schemas()
        .iter()
        .map(|schema| FlowSchema::from_json(&schema.object).unwrap())
        .collect()
}

fn get_pods(user: &User) -> Attributes<'_> {
    Attributes {
        user,
        verb: "get",
        is_resource: true,
        resource: "pods",
        namespace: "a",
        ..Default::default()
    }
}

fn classify_names(fairness: &Fairness<&'static str>, user: &str, groups: &[String]) -> (String, String) {
    let flow = fairness.classify(&get_pods(&User::new(user, groups))).unwrap();
    (flow.schema.clone(), flow.level.name.clone())
}

#[test]
fn mandatory_objects_apply_before_configuration() {
    let fairness = Fairness::new(10);
    let [masters, others] = [vec!["system:masters".to_owned()], vec!["system:authenticated".to_owned()]];
    assert_eq!(classify_names(&fairness, "admin", &masters), ("exempt".to_owned(), "exempt".to_owned()));
    assert_eq!(classify_names(&fairness, "alice", &others), ("catch-all".to_owned(), "catch-all".to_owned()));
    // A user in none of the schemas' groups also falls back to catch-all.
    assert_eq!(classify_names(&fairness, "nobody", &[]), ("catch-all".to_owned(), "catch-all".to_owned()));

    let flow = fairness.classify(&get_pods(&User::new("alice", &others))).unwrap();
    let tickets: Vec<_> = (0..10).map(|_| flow.arrive(0, Work::ONE, "", "alice").ok().unwrap()).collect();
    let rejection = flow.arrive(0, Work::ONE, "", "alice").err().unwrap();
    assert_eq!(rejection, Throttled { reason: Reason::ConcurrencyLimit, retry_after_seconds: 1 });
    for ticket in tickets {
        assert_eq!(
            ticket.leave(SECOND, Reason::Cancelled, RequestType::Regular),
            Departure::Executed { release: None }
        );
    }
}

#[test]
fn a_waiting_request_is_woken() {
    let fairness = Fairness::new(1);
    let level = json!({"metadata": {"name": "l", "uid": "lu"}, "spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 1000, "lendablePercent": 0,
        "limitResponse": {"type": "Queue", "queuing": {"queues": 4, "handSize": 1, "queueLengthLimit": 1}},
    }}});

    let schema = json!({"metadata": {"name": "s", "uid": "su"}, "spec": {
        "matchingPrecedence": 5, "priorityLevelConfiguration": {"name": "l"},
        "distinguisherMethod": {"type": "ByUser"},
        "rules": [{
            "subjects": [{"kind": "User", "user": {"name": "*"}}],
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}],
        }],
    }});
    let levels = vec![PriorityLevel::from_json(&level).unwrap()];
    fairness.configure(0, levels, vec![FlowSchema::from_json(&schema).unwrap()]);

    let flow = fairness.classify(&get_pods(&User::new("alice", &[]))).unwrap();
    assert_eq!((&flow.schema_uid[..], &flow.level_uid[..]), (&b"su"[..], &b"lu"[..]));
    assert_eq!(flow.distinguisher("alice", "a"), "alice");

    let first = flow.arrive(0, Work::ONE, "alice", "alice").ok().unwrap();
    let mut second = flow.arrive(0, Work::ONE, "alice", "alice").ok().unwrap();
    assert!(first.is_executing() && !second.is_executing());
    assert_eq!(flow.arrive(0, Work::ONE, "alice", "alice").err().unwrap().reason, Reason::QueueFull);

    let counter = Arc::new(WakeCounter(AtomicUsize::new(0)));
    let waker = Waker::from(counter.clone());
    assert!(!second.poll(0, &waker));
    assert_eq!(counter.0.load(Ordering::Relaxed), 0);

    let text = dump::requests(&fairness, true, &|nanos| format!("t{nanos}"));
    let rows: Vec<&str> = text.lines().collect();
    assert_eq!(rows.len(), 3, "{text}");
    assert!(rows[1].contains(" 0,") && rows[1].contains("0001-01-01T00:00:00Z,"), "{text}");
    assert!(rows[2].contains(" -1,") && rows[2].contains("t0,"), "{text}");

    let text = dump::priority_levels(&fairness);
    assert!(
        text.lines()
            .any(|row| row.split_whitespace().collect::<String>() == "l,1,false,false,1,1,1,1,0,0"),
        "{text}"
    );
    assert_eq!(dump::queues(&fairness).lines().count(), 1 + 4);

    first.leave(SECOND, Reason::Cancelled, RequestType::Regular);
    assert_eq!(counter.0.load(Ordering::Relaxed), 1);
    assert!(second.poll(SECOND, &waker) && second.is_executing());
    assert_eq!(
        second.leave(2 * SECOND, Reason::Cancelled, RequestType::Regular),
        Departure::Executed { release: None }
    );

    let text = render_metrics(&fairness);
    let labels = "flow_schema=\"s\",priority_level=\"l\"";
    for line in [
        format!("apiserver_flowcontrol_dispatched_requests_total{{{labels}}} 2"),
        format!("apiserver_flowcontrol_rejected_requests_total{{{labels},reason=\"queue-full\"}} 1"),
        format!("apiserver_flowcontrol_current_executing_requests{{{labels}}} 0"),
        format!("apiserver_flowcontrol_request_wait_duration_seconds_bucket{{{labels},execute=\"true\",le=\"0\"}} 1"),
        format!("apiserver_flowcontrol_request_wait_duration_seconds_sum{{{labels},execute=\"true\"}} 1"),
        "apiserver_flowcontrol_nominal_limit_seats{priority_level=\"l\"} 1".to_owned(),
    ] {
        assert!(text.lines().any(|actual| actual == line), "{line}\n{text}");
    }

    fairness.configure(2 * SECOND, Vec::new(), Vec::new());
    let text = render_metrics(&fairness);
    assert!(!text.contains("priority_level=\"l\""), "the series of a deleted level remain:\n{text}");
}

fn render_metrics<D>(fairness: &Fairness<D>) -> String {
    let gauges = kuorum_exporter::Exporter::new(|_| &[]);
    metrics::with_local_recorder(&gauges, || scrape::record_gauges(fairness));
    scrape::render_flows(fairness).concat() + &gauges.render()
}

#[test]
fn deleted_level_drains_its_requests() {
    let fairness = Fairness::new(100);
    fairness.configure(0, bootstrap_levels(), bootstrap_schemas());
    let authenticated = ["system:authenticated".to_owned()];
    assert_eq!(classify_names(&fairness, "alice", &authenticated).1, "global-default");

    let flow = fairness.classify(&get_pods(&User::new("alice", &authenticated))).unwrap();
    let ticket = flow.arrive(0, Work::ONE, "alice", "alice").ok().unwrap();
    let without: Vec<_> = bootstrap_levels().into_iter().filter(|l| l.name != "global-default").collect();
    fairness.configure(SECOND, without.clone(), bootstrap_schemas());
    assert_eq!(
        classify_names(&fairness, "alice", &authenticated).1,
        "catch-all",
        "its schema references a deleted level"
    );

    let level_exists = || fairness.levels().iter().any(|level| level.name == "global-default");
    assert!(level_exists() && dump::priority_levels(&fairness).contains("true"));
    fairness.adjust(2 * SECOND);
    assert!(level_exists());

    ticket.leave(3 * SECOND, Reason::Cancelled, RequestType::Regular);
    fairness.adjust(4 * SECOND);
    assert!(!level_exists());
    // The level can be created again.
    fairness.configure(5 * SECOND, bootstrap_levels(), bootstrap_schemas());
    assert_eq!(classify_names(&fairness, "alice", &authenticated).1, "global-default");
}

#[test]
fn busy_levels_borrow_and_return_seats() {
    let fairness = Fairness::new(600);
    fairness.configure(0, bootstrap_levels(), bootstrap_schemas());
    let authenticated = ["system:authenticated".to_owned()];
    let flow = fairness.classify(&get_pods(&User::new("alice", &authenticated))).unwrap();
    let limit = || flow.level.set.lock().seats_max();
    let idle = limit();
    let tickets: Vec<_> = (0..300)
        .filter_map(|_| flow.arrive(0, Work::ONE, "alice", "alice").ok())
        .collect();
    fairness.adjust(10 * SECOND);
    assert!(limit() > 250, "{} of 600 seats, {idle} before", limit());

    for ticket in tickets {
        ticket.leave(11 * SECOND, Reason::Cancelled, RequestType::Regular);
    }
    for round in 2..200 {
        fairness.adjust(round * 10 * SECOND);
    }
    assert!(limit() <= idle + 1, "{} seats, {idle} at first", limit());
}
