//! Proposes single commands, if the feature level allows them.

use bytes::Bytes;
use kuorum_proto::v1::{self, command};
use kuorum_raft::{Node, ProposeError};
use prost::Message;

use super::requirement::{Requirement, WALL_TIME_LEVEL};
use crate::mvcc::CommandResult;
use crate::timing::wall_clock_ms;

/// Proposes a single time-independent command and waits for its result.
///
/// # Errors
/// As [`Node::propose`].
pub async fn propose(node: &Node, body: command::Body) -> Result<CommandResult, ProposeError> {
    propose_at(node, 0, body).await
}

/// Proposes a single command at the given store time and waits for its result.
///
/// # Errors
/// As [`Node::propose`].
pub async fn propose_at(node: &Node, time_ms: u64, body: command::Body) -> Result<CommandResult, ProposeError> {
    let requirement = Requirement::of(&body);
    if !requirement.is_met(node) {
        return Err(ProposeError::FeatureLevel(requirement.to_string()));
    }
    let (_, applied) = node.propose(encode(node, time_ms, body)).await?.await?;
    Ok(applied)
}

pub(super) fn encode(node: &Node, time_ms: u64, body: command::Body) -> Bytes {
    let wall_time_ms = if node.feature_level() >= WALL_TIME_LEVEL {
        wall_clock_ms()
    } else {
        0
    };
    v1::Command { time_ms, wall_time_ms, body: Some(body) }.encode_to_vec().into()
}
