//! Tests of the audit log and webhook backends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use kuorum_schema::Value;
use kuorum_schema::request::{Attributes, User};
use parking_lot::Mutex;

use super::*;
use crate::policy::Policy;
use crate::{Auditor, Record, RequestDetails, ResponseStatus, UserInfo};

const BATCH: BatchConfig = BatchConfig {
    buffer_size: 100,
    max_size: 4,
    max_wait: Duration::from_millis(20),
    throttle: None,
};

/// A fake webhook that accepts batches or returns queued errors.
#[derive(Clone, Default)]
struct FakeWebhook {
    received: Arc<Mutex<Vec<Value>>>,
    /// The errors to return for the next requests.
    errors: Arc<Mutex<VecDeque<&'static str>>>,
}

impl FakeWebhook {
    fn sender(&self) -> Sender {
        let server = self.clone();
        Arc::new(move |body: Bytes| {
            let result = match server.errors.lock().pop_front() {
                Some(message) => Err(SendError::from(message)),
                None => {
                    server.received.lock().push(serde_json::from_slice(&body).unwrap());
                    Ok(())
                }
            };
            Box::pin(async move { result })
        })
    }

    fn webhook(&self, mode: Mode) -> WebhookConfig {
        let initial_backoff = Duration::from_millis(1);
        WebhookConfig {
            sender: self.sender(),
            initial_backoff,
            mode,
            batch: BATCH,
            truncate: None,
        }
    }

    fn batches(&self) -> Vec<usize> {
        self.received
            .lock()
            .iter()
            .map(|list| list["items"].as_array().unwrap().len())
            .collect()
    }
}

fn log(path: &std::path::Path, mode: Mode) -> LogConfig {
    LogConfig {
        path: path.to_owned(),
        format: Format::Json,
        max_size: 0,
        retention: Retention::default(),
        compress: false,
        mode,
        batch: BATCH,
        truncate: None,
    }
}

fn auditor(rules: &str, sinks: Vec<Sink>) -> Arc<Auditor> {
    let text = format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}");
    Auditor::new(Policy::parse(text.as_bytes()).unwrap(), sinks)
}

fn begin(auditor: &Arc<Auditor>, id: &str) -> Record {
    let request = Attributes {
        user: &User::new("alice", &[]),
        verb: "create",
        is_resource: true,
        namespace: "default",
        resource: "secrets",
        ..Attributes::default()
    };

    let details = || RequestDetails {
        audit_id: id.to_owned(),
        request_uri: "/api/v1/namespaces/default/secrets".to_owned(),
        user: UserInfo { username: "alice".to_owned(), ..UserInfo::default() },
        source_ips: vec!["127.0.0.1".to_owned()],
        user_agent: "test".to_owned(),
        api_version: "v1".to_owned(),
        received: SystemTime::now(),
        deadline: tokio::time::Instant::now() + Duration::from_secs(60),
    };
    auditor.begin(&request, details).unwrap()
}

fn code(code: u16) -> ResponseStatus {
    ResponseStatus::from_response(code, None)
}

fn lines(path: &std::path::Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test]
async fn log_records_every_stage_with_objects_by_level() {
    let dir = tempfile::tempdir().unwrap();
    for (level, request, response) in
        [("Metadata", false, false), ("Request", true, false), ("RequestResponse", true, true)]
    {
        let path = dir.path().join(level);
        let auditor =
            auditor(&format!("rules: [{{level: {level}}}]"), vec![Sink::log(&log(&path, Mode::Blocking)).unwrap()]);
        let record = begin(&auditor, "one");
        assert!(record.emit_received().await.is_ok());

        record.fill_object_ref(&kuorum_schema::json!({"name": "s", "namespace": "other", "uid": "u"}));
        record.set_request_object(br#"{"data":{"planted":"1"}}"#);
        record.set_response_object(br#"{"data":{"planted":"2"}}"#);
        record.annotate("authorization.k8s.io/decision", "allow");
        record.annotate("authorization.k8s.io/decision", "forbid");
        record.emit_completed(code(201)).await;

        let lines = lines(&path);
        assert_eq!(lines.len(), 2);
        assert_eq!(lines[0]["stage"], "RequestReceived");
        assert_eq!(lines[0]["requestReceivedTimestamp"], lines[0]["stageTimestamp"]);

        let done = &lines[1];
        assert_eq!((&done["stage"], &done["level"]), (&"ResponseComplete".into(), &level.into()));
        assert_eq!(done["responseStatus"]["code"], 201);
        assert_eq!(done["annotations"]["authorization.k8s.io/decision"], "allow");
        assert_eq!(done["objectRef"]["name"], "s");
        assert_eq!(done["objectRef"]["namespace"], "default", "the namespace from the path takes precedence");
        assert_eq!(done["requestObject"].is_object(), request);
        assert_eq!(done["responseObject"].is_object(), response);
        assert_eq!(done.to_string().contains("planted"), request);
    }
}

#[tokio::test]
async fn cancellations_panics_rejections_and_watches_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let sink = Sink::log(&log(&path, Mode::Blocking)).unwrap();
    let auditor = auditor("omitStages: [RequestReceived]\nrules: [{level: Metadata}]", vec![sink]);
    drop(begin(&auditor, "gone"));
    begin(&auditor, "panic").emit_panic("deliberate").await;
    begin(&auditor, "nobody").emit_early_rejection(code(401)).await;

    let watch = begin(&auditor, "watch");
    watch.emit_response_started(200).await;
    watch.emit_stream_ended();
    auditor.close().await;

    let events: Vec<_> = lines(&path)
        .iter()
        .map(|e| {
            format!(
                "{} {} {}",
                e["auditID"].as_str().unwrap(),
                e["stage"].as_str().unwrap(),
                e["responseStatus"]["code"]
            )
        })
        .collect();
    assert_eq!(
        events,
        [
            "gone ResponseComplete 504",
            "panic Panic 500",
            "nobody ResponseStarted 401",
            "watch ResponseStarted 200",
            "watch ResponseComplete 200",
        ]
    );
    assert_eq!(lines(&path)[1]["responseStatus"]["message"], "APIServer panic'd: deliberate");
}

#[tokio::test(start_paused = true)]
async fn batches_are_bounded_and_flushed_on_close() {
    let server = FakeWebhook::default();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let sinks = vec![Sink::webhook(&server.webhook(Mode::Batch)), Sink::log(&log(&path, Mode::Batch)).unwrap()];
    let auditor = auditor("omitStages: [RequestReceived]\nrules: [{level: Metadata}]", sinks);
    for i in 0..10 {
        begin(&auditor, &i.to_string()).emit_completed(code(200)).await;
    }

    auditor.close().await;
    assert_eq!(server.batches().iter().sum::<usize>(), 10);
    assert!(server.batches().iter().all(|len| *len <= 4), "{:?}", server.batches());
    assert_eq!(lines(&path).len(), 10);

    let list = server.received.lock()[0].clone();
    assert_eq!((&list["kind"], &list["apiVersion"]), (&"EventList".into(), &"audit.k8s.io/v1".into()));
    // Events submitted after closing are dropped without blocking.
    begin(&auditor, "late").emit_completed(code(200)).await;
}

#[tokio::test(start_paused = true)]
async fn webhook_is_retried_up_to_five_attempts() {
    let server = FakeWebhook::default();
    server.errors.lock().extend(["timeout", "400"]);
    let auditor = auditor("rules: [{level: Metadata}]", vec![Sink::webhook(&server.webhook(Mode::BlockingStrict))]);
    let record = begin(&auditor, "one");
    assert!(record.emit_received().await.is_ok());
    assert_eq!(server.batches(), [1]);

    server.errors.lock().extend(["502"; 5]);
    let record = begin(&auditor, "two");
    assert!(record.emit_received().await.is_err(), "strict mode rejects a request that cannot be audited");
    assert!(server.errors.lock().is_empty(), "five attempts");

    let lenient = Sink::webhook(&server.webhook(Mode::Blocking));
    let auditor = self::auditor("rules: [{level: Metadata}]", vec![lenient]);
    server.errors.lock().extend(["502"; 5]);
    assert!(begin(&auditor, "four").emit_received().await.is_ok());
}

#[tokio::test]
async fn only_strict_mode_rejects_on_a_log_failure() {
    for (mode, continues) in [(Mode::BlockingStrict, false), (Mode::Blocking, true)] {
        // A device that is always full.
        let sink = Sink::log(&log(std::path::Path::new("/dev/full"), mode)).unwrap();
        let auditor = auditor("rules: [{level: Metadata}]", vec![sink]);
        assert_eq!(begin(&auditor, "one").emit_received().await.is_ok(), continues);
    }
}

#[tokio::test]
async fn objects_are_removed_from_oversized_events() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let truncate = Some(TruncateConfig { event_bytes_max: 1000, batch_bytes_max: 10_000 });
    let sink = Sink::log(&LogConfig { truncate, ..log(&path, Mode::Blocking) }).unwrap();
    let auditor = auditor("omitStages: [RequestReceived]\nrules: [{level: RequestResponse}]", vec![sink]);
    for (id, len) in [("small", 10), ("large", 2000)] {
        let record = begin(&auditor, id);
        record.set_request_object(format!("{{\"data\":\"{}\"}}", "x".repeat(len)).as_bytes());
        record.emit_completed(code(200)).await;
    }

    let record = begin(&auditor, "oversized");
    record.annotate("long", &"x".repeat(2000));
    record.emit_completed(code(200)).await;
    let lines = lines(&path);
    assert_eq!(lines.len(), 2);
    assert!(lines[0]["requestObject"].is_object());
    assert!(lines[1]["requestObject"].is_null());
    assert_eq!(lines[1]["annotations"]["audit.k8s.io/truncated"], "true");
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_blocked_log_until_its_deadline_and_loses_no_event() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let sink = Sink::log(&LogConfig { max_size: 1, ..log(&path, Mode::Blocking) }).unwrap();
    let auditor = auditor("rules: [{level: Metadata}]", vec![sink]);

    // The writer waits for this lock, as for a disk that hangs. This runtime has one thread, which it must not block.
    let blocker = std::fs::File::open(&path).unwrap();
    blocker.lock().unwrap();
    let record = begin(&auditor, "one");
    assert!(record.emit_received().await.is_err());

    record.emit_completed(code(504)).await;
    drop(blocker);
    auditor.close().await;
    assert_eq!(
        lines(&path).iter().map(|line| &line["stage"]).collect::<Vec<_>>(),
        ["RequestReceived", "ResponseComplete"]
    );
}
