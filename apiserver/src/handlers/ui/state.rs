//! Collects the data for the status page. Nothing here needs a quorum, since the page matters most when there is none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_apiserver_access::auth::authorizer::Attributes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::identity_leases::{SILENCE_MAX, is_identity};
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_cache::{MemberState, Namespaces};
use kuorum_certificates::expiry::is_due;
use kuorum_diagnostics::{Dimension, Window, alarms_and_errors, backup_problem};
use kuorum_discovery::git_version;
use kuorum_kinds::metadata::object_meta;
use kuorum_proto::v1::{BackupStatus, CertificateExpiry};
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::request::identity_lease::{ADDRESS_ANNOTATION, READINESS_ANNOTATION};
use kuorum_schema::{Value, json};
use serde::Serialize;

use crate::diagnosis;
use crate::handlers::debug::CLIENTS_PATH;

const LARGEST_KINDS: usize = 6;
const HEAVIEST_CLIENTS: usize = 8;
const NOT_RESPONDING: &str = "not responding";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Viewer {
    /// May get [`CLIENTS_PATH`].
    SeesClients,
    /// Sees neither the names of clients nor errors, which may quote their objects.
    Restricted,
}

pub async fn gather(request: &Request) -> Result<Value, ApiError> {
    let app = request.app.clone();
    let decision = request
        .authorize(&Attributes::for_path(&request.user, "get", CLIENTS_PATH))
        .await;
    let viewer = if decision.is_ok_and(|decision| decision.is_allowed()) {
        Viewer::SeesClients
    } else {
        Viewer::Restricted
    };

    let mut members = app.cache.members_with_reports().await;
    members.sort_by(|a, b| a.name.cmp(&b.name));

    // Summing a million objects takes too long for a worker thread.
    let gathering = tokio::task::spawn_blocking(move || {
        let unbuilt_gates = app.config.unbuilt_gates(app.features().release());
        let front_ends = front_ends(&app, &members)?;
        let mut overview = diagnosis::overview(&app, &members);
        for silent in front_ends.iter().filter(|front_end| front_end.readiness == NOT_RESPONDING) {
            overview.add_silent(
                &silent.name,
                &silent.address,
                &silent.host,
                Duration::from_secs(silent.silent_seconds),
            );
        }
        if viewer == Viewer::Restricted {
            overview.conceal_clients(&format!("a problem names clients; only those who may get {CLIENTS_PATH} see it"));
        }

        let top = match viewer {
            Viewer::SeesClients => overview.clients_json(Window::Minute, Dimension::Cpu, HEAVIEST_CLIENTS),
            Viewer::Restricted => Value::Null,
        };

        let metrics = monitoring::render();
        let requests = kuorum_schema::value::to_value(request_stats(&metrics)).map_err(ApiError::internal)?;
        Ok(json!({
            "version": git_version(app.features().release()),
            "address": app.external_address,
            "storeAvailable": app.cache.available(),
            "problems": overview.problems_json(),
            "findings": overview.findings_json(),
            "elections": overview.elections_json(),
            "top": top,
            "members": members.iter().map(member_json).collect::<Value>(),
            "faultTolerance": fault_tolerance(&members),
            "frontEnds": kuorum_schema::value::to_value(front_ends).map_err(ApiError::internal)?,
            "certificates": certificates(&app, &members),
            "requests": requests,
            "backups": backups(&members),
            "clockWarnings": clock_warnings(&members),
            "failedReloads": failed_reloads(&members),
            "kinds": largest_kinds(&app),
            "uncached": uncached_kinds(&app),
            "throttled": throttled(&app, viewer),
            "controllersLeader": controllers_leader(&app),
            "stuckObjects": stuck_objects(&app, viewer),
            "unbuiltGates": unbuilt_gates.iter().map(|gate| gate.name()).collect::<Value>(),
        }))
    });
    gathering.await.map_err(|error| ApiError::internal(error.to_string()))?
}

fn member_json(state: &MemberState) -> Value {
    let status = match &state.status {
        Ok(status) => status,
        Err(error) => return json!({"name": state.name, "role": "unreachable", "problems": [error]}),
    };
    let (id, learner) = status.member.as_ref().map_or((0, false), |member| (member.id, member.learner));
    let role = if status.leader_id == id {
        "leader"
    } else if learner {
        "learner"
    } else {
        "follower"
    };

    json!({
        "name": state.name,
        "role": role,
        "problems": alarms_and_errors(status).into_iter().collect::<Value>(),
        "data": {
            "revision": status.revision,
            "behind": status.behind_entries,
            "bytes": status.db_in_use_bytes,
            "quota": status.quota_bytes,
        },
    })
}

/// Returns how many more voters may fail before the quorum is lost. One that reports an error counts as failed.
fn fault_tolerance(members: &[MemberState]) -> usize {
    let voters = || members.iter().filter(|member| member.is_voter);
    let sound = voters().filter(|voter| voter.status.as_ref().is_ok_and(|status| status.errors.is_empty()));
    sound.count().saturating_sub(voters().count() / 2 + 1)
}

/// Lists the certificates and CAs of this front-end and of the members, those that expire first at the top.
fn certificates(app: &App, members: &[MemberState]) -> Value {
    let own = diagnosis::certificates(app);
    let mut all: Vec<_> = own.iter().map(|expiry| ("this front-end", expiry)).collect();
    for member in members {
        let reported = member.status.iter().flat_map(|status| &status.certificates);
        all.extend(reported.map(|expiry| (member.name.as_str(), expiry)));
    }

    all.sort_by_key(|(owner, expiry)| (expiry.not_after, *owner, &expiry.name));
    let now = unix_now();
    let entry = |(owner, expiry): (&str, &CertificateExpiry)| {
        let left = expiry.not_after.saturating_sub(now);
        let is_due = is_due(left, expiry.lifetime_seconds);
        json!({"owner": owner, "name": expiry.name, "secondsLeft": left, "isDue": is_due})
    };
    all.into_iter().map(entry).collect()
}

/// Lists the files that are not in force, each after the name of its server.
fn failed_reloads(members: &[MemberState]) -> Value {
    let own = kuorum_platform::reloading::failures()
        .into_iter()
        .map(|file| format!("This front-end: {file}"));
    let of_members = members.iter().flat_map(|member| {
        let files = member.status.iter().flat_map(|status| &status.failed_reloads);
        files.map(|file| format!("{}: {file}", member.name))
    });
    own.chain(of_members).collect()
}

fn clock_warnings(members: &[MemberState]) -> Value {
    let statuses = members.iter().flat_map(|member| &member.status);
    statuses.flat_map(|status| status.clock_warnings()).collect()
}

fn backups(members: &[MemberState]) -> Value {
    let entry = |backup: &BackupStatus| {
        let is_behind = backup_problem(backup).is_some();
        json!({"name": backup.name, "lagMs": backup.lag_ms, "isConnected": backup.connected, "isBehind": is_behind})
    };
    kuorum_diagnostics::backups(members).iter().map(entry).collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FrontEnd {
    name: String,
    address: String,
    host: String,
    readiness: String,
    silent_seconds: u64,
}

/// Lists the front-ends from their identity Leases.
fn front_ends(app: &App, members: &[MemberState]) -> Result<Vec<FrontEnd>, ApiError> {
    let mut alarms = members
        .iter()
        .flat_map(|member| &member.status)
        .flat_map(|status| &status.alarms);

    let can_renew = app.cache.available() && !alarms.any(|alarm| alarm.ends_with(":NOSPACE"));
    // The page must also show that the Leases are unloaded, and then lists no front-end.
    let (_, leases) = app.resource_named("coordination.k8s.io", "v1", "leases")?;
    let Ok(mut cursor) = leases
        .view()
        .map(|view| view.snapshot().cursor(Namespaces::Only("kube-system"), ""))
    else {
        return Ok(Vec::new());
    };
    let in_kube_system = std::iter::from_fn(|| cursor.next_object().cloned());
    let entries = in_kube_system.filter(|lease| is_identity(lease)).map(|lease| {
        let object = lease.value();
        let annotation = |key: &str| object_meta(&object).annotations().get(key);
        let silent_seconds = app.identity_leases.silence(lease.name()).as_secs();
        FrontEnd {
            name: lease.name().to_owned(),
            address: annotation(ADDRESS_ANNOTATION).unwrap_or(lease.name()).to_owned(),
            host: lease.labels().get("kubernetes.io/hostname").unwrap_or_default().to_owned(),
            readiness: readiness(annotation(READINESS_ANNOTATION), silent_seconds, can_renew).to_owned(),
            silent_seconds,
        }
    });

    let mut entries: Vec<FrontEnd> = entries.collect();
    entries.sort_by(|a, b| a.address.cmp(&b.address));
    Ok(entries)
}

/// Derives a front-end's state from its Lease. Silence means nothing while the store takes no writes.
fn readiness(published: Option<&str>, silent_seconds: u64, can_renew: bool) -> &str {
    match published {
        Some("stopped") => "stopped",
        _ if !can_renew => "unknown",
        _ if silent_seconds > SILENCE_MAX.as_secs() => NOT_RESPONDING,
        published => published.unwrap_or("unknown"),
    }
}

fn largest_kinds(app: &App) -> Value {
    let served = app.kinds.load();
    let sizes = served.registry.stored().filter_map(|kind| {
        let snapshot = app.resource(kind).ok()?.view().ok()?.snapshot();
        Some((Reverse(snapshot.json_bytes()), kind.qualified_resource(), snapshot.len()))
    });
    let mut sizes: Vec<_> = sizes.collect();
    sizes.sort_unstable();

    let largest = sizes.into_iter().take(LARGEST_KINDS);
    largest
        .map(|(Reverse(bytes), name, objects)| json!({"name": name, "objects": objects, "bytes": bytes}))
        .collect()
}

/// Lists the kinds that are served from the store.
fn uncached_kinds(app: &App) -> Value {
    let served = app.kinds.load();
    let uncached = served.registry.stored().filter(|kind| {
        app.resource(kind)
            .is_ok_and(|resource| resource.is_loaded() && resource.is_evicted())
    });
    uncached.map(|kind| Value::from(kind.qualified_resource())).collect()
}

/// Lists who has last been slowed down, and why.
fn throttled(app: &App, viewer: Viewer) -> Value {
    let entries = app.overload.throttled.latest().into_iter().map(|(owner, cause, counts)| {
        let client = match viewer {
            Viewer::SeesClients => owner.to_string(),
            Viewer::Restricted => "a client".to_owned(),
        };
        json!({
            "client": client,
            "cause": cause.name(),
            "delayed": counts.delayed,
            "rejected": counts.rejected,
            "secondsAgo": counts.age().as_secs(),
        })
    });
    entries.collect()
}

/// Names the front-end that runs the built-in controllers, since only its page lists their objects.
fn controllers_leader(app: &App) -> Option<String> {
    let (_, leases) = app.resource_named("coordination.k8s.io", "v1", "leases").ok()?;
    let lease = leases
        .view()
        .ok()?
        .get("kube-system", kuorum_apiserver_controllers::LEASE)?
        .value();
    Lease::of(&lease).spec().holder_identity().map(str::to_owned)
}

/// Lists the objects that this front-end's controllers have not been able to finish.
fn stuck_objects(app: &App, viewer: Viewer) -> Value {
    let entries = app.work_queues.stuck_keys().into_iter().map(|stuck| {
        let cause = match viewer {
            Viewer::Restricted if stuck.failures > 0 => {
                format!("an error that only those who may get {CLIENTS_PATH} see")
            }
            _ => stuck.cause,
        };
        json!({
            "controller": stuck.controller,
            "key": stuck.key,
            "cause": cause,
            "failures": stuck.failures,
            "seconds": stuck.duration.as_secs(),
        })
    });
    entries.collect()
}

/// Cumulative request statistics for one verb. The page computes the rates.
#[derive(Default, Serialize)]
struct VerbStats<'a> {
    count: f64,
    /// Requests that got a 5xx or 429 response.
    failed: f64,
    seconds: f64,
    /// By upper bound.
    buckets: BTreeMap<&'a str, f64>,
}

/// Computes the statistics per verb by parsing `/metrics`, which is the recorder's only output.
fn request_stats(metrics: &str) -> BTreeMap<&str, VerbStats<'_>> {
    let mut verbs = BTreeMap::<_, VerbStats<'_>>::new();
    for (name, labels, value) in metrics.lines().filter_map(parse_sample) {
        let label = |name| {
            labels
                .split(',')
                .find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.trim_matches('"')))
        };
        let Some(verb) = label("verb").filter(|verb| !matches!(*verb, "WATCH" | "CONNECT")) else {
            continue;
        };

        let requests = verbs.entry(verb).or_default();
        match name {
            "total" if label("code").is_some_and(|code| code == "429" || code.starts_with('5')) => {
                requests.failed += value
            }
            "duration_seconds_count" => requests.count += value,
            "duration_seconds_sum" => requests.seconds += value,
            "duration_seconds_bucket" => *requests.buckets.entry(label("le").unwrap_or_default()).or_default() += value,
            _ => {}
        }
    }
    verbs
}

/// Parses a sample. Only resource requests count, since probes and this page would dominate otherwise.
fn parse_sample(line: &str) -> Option<(&str, &str, f64)> {
    let (name, rest) = line.strip_prefix("apiserver_request_")?.split_once('{')?;
    let (labels, value) = rest.rsplit_once("} ")?;
    labels
        .contains("component=\"apiserver\"")
        .then_some((name, labels, value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sound_voters_add_to_the_fault_tolerance() {
        // Sound, unreachable, with an error, and a learner.
        let cases = [("s", 0), ("ss", 0), ("sss", 1), ("ssu", 0), ("sse", 0), ("suu", 0), ("sssl", 1), ("ssul", 0)];
        for (members, expected) in cases.into_iter().chain([("sssss", 2), ("ssssu", 1)]) {
            let member = |kind| {
                let mut state = MemberState {
                    name: String::new(),
                    is_voter: kind != 'l',
                    status: Ok(Default::default()),
                };
                match (kind, &mut state.status) {
                    ('u', status) => *status = Err("no connection".into()),
                    ('e', Ok(status)) => status.errors.push("the disk is full".into()),
                    _ => {}
                }
                state
            };
            assert_eq!(fault_tolerance(&members.chars().map(member).collect::<Vec<_>>()), expected, "{members}");
        }
    }

    #[test]
    fn a_silent_front_end_is_not_responding_only_if_it_could_have_renewed() {
        assert_eq!(readiness(Some("ready"), 5, true), "ready");
        assert_eq!(readiness(Some("ready"), 60, true), "not responding");
        assert_eq!(readiness(Some("ready"), 60, false), "unknown");
        assert_eq!(readiness(Some("stopped"), 60, true), "stopped");
        assert_eq!(readiness(None, 5, true), "unknown");
    }

    #[test]
    fn series_are_added_up_by_verb() {
        let metrics = r#"
apiserver_request_total{verb="GET",component="apiserver",code="404"} 4
apiserver_request_total{verb="GET",component="apiserver",code="503"} 1
apiserver_request_total{verb="GET",component="",code="500"} 9
apiserver_request_total{verb="WATCH",component="apiserver",code="200"} 9
apiserver_request_duration_seconds_count{verb="GET",resource="pods",component="apiserver"} 2
apiserver_request_duration_seconds_count{verb="GET",resource="nodes",component="apiserver"} 3
apiserver_request_duration_seconds_sum{verb="GET",component="apiserver"} 0.5
apiserver_request_duration_seconds_bucket{verb="GET",component="apiserver",le="0.005"} 4"#;
        let expected = json!({"GET": {"count": 5.0, "failed": 1.0, "seconds": 0.5, "buckets": {"0.005": 4.0}}});
        assert_eq!(kuorum_schema::value::to_value(request_stats(metrics)).unwrap(), expected);
    }
}
