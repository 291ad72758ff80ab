//! Refuses the log entries and states of a feature level that this release does not support. See
//! `docs/operations/upgrades.md`.

use bytes::Bytes;
use kuorum_proto::codec::is_complete;
use kuorum_proto::release::{Release, SUPPORTED_LEVEL};
use kuorum_proto::v1::Command;
use kuorum_proto::v1::command::Body;
use prost::Message;

use crate::engine::{Error, Result};

/// Decodes the command of the log entry at `index`. Leaders encode every command themselves, so nothing that a client
/// sends can cause an error here.
///
/// # Errors
/// [`Error::Unsupported`] unless this member understands all of it.
pub fn decode_command(index: u64, encoded: &Bytes) -> Result<Command> {
    let unsupported = |problem: &str| unsupported(&format!("log entry {index} {problem}"));
    let command = Command::decode(encoded.clone()).map_err(|_| unsupported("has an unknown encoding"))?;
    match &command.body {
        None => Err(unsupported("holds an unknown command")),
        Some(_) if !is_complete(&command, encoded) => Err(unsupported("holds an unknown field")),
        Some(Body::FeatureLevel(raise)) if raise.level > SUPPORTED_LEVEL => {
            Err(unsupported(&format!("raises the feature level to {}", raise.level)))
        }
        Some(_) => Ok(command),
    }
}

/// Checks the feature level of a whole state, which `source` names.
///
/// # Errors
/// [`Error::Unsupported`] if it is above this member's.
pub fn check_state(source: &str, level: u64) -> Result<()> {
    if level > SUPPORTED_LEVEL {
        return Err(unsupported(&format!("{source} is at feature level {level}")));
    }
    Ok(())
}

fn unsupported(what: &str) -> Error {
    Error::Unsupported(format!("{what}, which {} does not support", Release::current()))
}
