//! The audit record of one request, from its arrival to the end of its response.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use futures_util::future::join_all;
use kuorum_schema::request::{Attributes, Cause};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::backend::{Union, Write};
use crate::event::{AuthenticationMetadata, Event, ObjectReference, ResponseStatus, UserInfo};
use crate::json;
use crate::policy::{AuditDecision, Level, Stage};

/// Longer user agents are truncated.
const USER_AGENT_LEN_MAX: usize = 1024;
const TRUNCATED_SUFFIX: &str = "...TRUNCATED";

/// Request details that audit events contain but the policy does not evaluate.
pub struct RequestDetails {
    pub audit_id: String,
    pub request_uri: String,
    pub user: UserInfo,
    pub source_ips: Vec<String>,
    pub user_agent: String,
    pub api_version: String,
    pub received: SystemTime,
    /// The request waits for a blocking backend until then.
    pub deadline: Instant,
}

/// The record of a request in progress. Dropping it before completion records that the client disconnected.
pub struct Record {
    sinks: Union,
    decision: AuditDecision,
    event: Mutex<Event>,
    complete: AtomicBool,
    deadline: Instant,
}

impl Record {
    pub(crate) fn new(
        sinks: Union,
        decision: AuditDecision,
        request: &Attributes<'_>,
        details: RequestDetails,
    ) -> Self {
        let object_ref = request.is_resource.then(|| ObjectReference {
            resource: request.resource.to_owned(),
            namespace: request.namespace.to_owned(),
            name: request.name.to_owned(),
            api_group: request.group.to_owned(),
            api_version: details.api_version,
            subresource: request.subresource.to_owned(),
            ..ObjectReference::default()
        });

        let event = Event {
            level: decision.level,
            audit_id: details.audit_id,
            stage: Stage::RequestReceived,
            request_uri: details.request_uri,
            verb: request.verb.to_owned(),
            user: details.user,
            impersonated_user: None,
            authentication_metadata: None,
            source_ips: details.source_ips,
            user_agent: truncate_user_agent(details.user_agent),
            object_ref,
            response_status: None,
            request_object: None,
            response_object: None,
            request_received_timestamp: details.received,
            stage_timestamp: details.received,
            annotations: BTreeMap::new(),
        };

        Record {
            sinks,
            decision,
            event: Mutex::new(event),
            complete: AtomicBool::new(false),
            deadline: details.deadline,
        }
    }

    pub fn level(&self) -> Level {
        self.decision.level
    }

    /// Emits `RequestReceived`. Returns `false` if the request must be rejected: a strict backend has failed, or a
    /// blocking one has not written the event by the deadline.
    pub async fn emit_received(&self) -> Result<(), Cause> {
        self.emit_and_wait(Stage::RequestReceived).await
    }

    /// Emits `ResponseStarted` for a long-running request.
    pub async fn emit_response_started(&self, code: u16) {
        self.event.lock().response_status = Some(ResponseStatus::from_response(code, None));
        let _too_late_to_refuse = self.emit_and_wait(Stage::ResponseStarted).await;
    }

    /// Records a request that was rejected before the audit stage, as a single `ResponseStarted` event.
    pub async fn emit_early_rejection(&self, status: ResponseStatus) {
        self.complete.store(true, Ordering::SeqCst);
        self.event.lock().response_status = Some(status);
        let _too_late_to_refuse = self.emit_and_wait(Stage::ResponseStarted).await;
    }

    /// Emits `ResponseComplete`.
    pub async fn emit_completed(&self, status: ResponseStatus) {
        self.complete.store(true, Ordering::SeqCst);
        self.event.lock().response_status = Some(status);
        let _too_late_to_refuse = self.emit_and_wait(Stage::ResponseComplete).await;
    }

    /// Emits `ResponseComplete` for a long-running request, with the status that its response started with.
    pub fn emit_stream_ended(&self) {
        self.complete.store(true, Ordering::SeqCst);
        self.emit(Stage::ResponseComplete);
    }

    /// Emits `Panic`.
    pub async fn emit_panic(&self, message: &str) {
        self.complete.store(true, Ordering::SeqCst);
        let status = ResponseStatus::new("Failure", "InternalError", format!("APIServer panic'd: {message}"), 500);
        self.event.lock().response_status = Some(status);
        let _too_late_to_refuse = self.emit_and_wait(Stage::Panic).await;
    }

    /// Adds an annotation. The first value of a key wins.
    pub fn annotate(&self, key: &str, value: &str) {
        let mut event = self.event.lock();
        match event.annotations.get(key) {
            None => drop(event.annotations.insert(key.to_owned(), value.to_owned())),
            Some(old) if old == value => {}
            Some(_) => tracing::warn!(key, "audit annotation is set twice; keeping the first value"),
        }
    }

    /// Records the impersonated user. `constraint` names the rule that allowed it, or is empty.
    pub fn set_impersonated_user(&self, user: UserInfo, constraint: &str) {
        let mut event = self.event.lock();
        event.impersonated_user = Some(user);
        if !constraint.is_empty() {
            event.authentication_metadata =
                Some(AuthenticationMetadata { impersonation_constraint: constraint.to_owned() });
        }
    }

    /// Whether [`Record::set_request_object`] would store the object.
    pub fn wants_request_object(&self) -> bool {
        self.decision.level >= Level::Request
    }

    /// Whether [`Record::set_response_object`] would store the object.
    pub fn wants_response_object(&self) -> bool {
        self.decision.level >= Level::RequestResponse
    }

    /// Fills in missing fields of `objectRef` from the request object's metadata.
    pub fn fill_object_ref(&self, metadata: &kuorum_schema::Value) {
        let mut event = self.event.lock();
        let Some(object) = &mut event.object_ref else { return };
        let fill = |field: &mut String, name: &str| {
            if field.is_empty() {
                *field = metadata[name].as_str().unwrap_or_default().to_owned();
            }
        };
        fill(&mut object.namespace, "namespace");
        fill(&mut object.name, "name");
        fill(&mut object.uid, "uid");
        fill(&mut object.resource_version, "resourceVersion");
    }

    /// Stores the request object's JSON, if the level requires it.
    pub fn set_request_object(&self, json: &[u8]) {
        if self.wants_request_object() {
            self.event.lock().request_object = json::to_recorded_json(json, self.decision.omit_managed_fields);
        }
    }

    /// Like [`Record::set_request_object`], for valid JSON as a client has formatted it.
    pub fn set_request_body(&self, json: &[u8]) {
        self.set_request_object(&json::compact(json));
    }

    /// Stores the response object's JSON, if the level requires it.
    pub fn set_response_object(&self, json: &[u8]) {
        if self.wants_response_object() {
            self.event.lock().response_object = json::to_recorded_json(json, self.decision.omit_managed_fields);
        }
    }

    fn emit(&self, stage: Stage) -> Vec<Write> {
        if self.decision.omit_stages.contains(stage) {
            return Vec::new();
        }

        let mut event = self.event.lock();
        event.stage = stage;
        event.stage_timestamp = match stage {
            Stage::RequestReceived => event.request_received_timestamp,
            _ => SystemTime::now(),
        };
        self.sinks.submit(&event)
    }

    /// Returns whether the request may continue.
    async fn emit_and_wait(&self, stage: Stage) -> Result<(), Cause> {
        let mut writes = self.emit(stage);
        let written = timeout_at(self.deadline, join_all(writes.iter_mut().map(Write::wait))).await;
        Ok(written.map_err(|_| Cause::Timeout)?.into_iter().collect::<Result<(), _>>()?)
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if self.complete.load(Ordering::SeqCst) {
            return;
        }

        // The client disconnected before the response. As after a timeout, a write may or may not have been committed.
        let message = "Timeout: request did not complete within requested timeout - context canceled";
        self.event
            .lock()
            .response_status
            .get_or_insert_with(|| ResponseStatus::new("Failure", "Timeout", message, 504));
        self.emit(Stage::ResponseComplete);
    }
}

fn truncate_user_agent(mut agent: String) -> String {
    if agent.len() > USER_AGENT_LEN_MAX {
        agent.truncate(agent.floor_char_boundary(USER_AGENT_LEN_MAX));
        agent.push_str(TRUNCATED_SUFFIX);
    }
    agent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_user_agents_are_truncated() {
        assert_eq!(truncate_user_agent("short".to_owned()), "short");
        assert_eq!(truncate_user_agent("é".repeat(1000)).len(), 1024 + TRUNCATED_SUFFIX.len());
    }
}
