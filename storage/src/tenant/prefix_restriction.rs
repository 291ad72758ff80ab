//! Which requests a certificate permits that is confined to one key prefix (`docs/decisions/shared-store.md`).

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_proto::prefix::OWNS_NESTED_KEY;
use kuorum_proto::v1::{Op, RangeRequest, Txn, op};
use kuorum_raft::threads::spawn_blocking;
use prost::Message;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;
use tonic::{Code, Request, Status};

use super::{Call, Tenant};
use crate::tls::Identity;

/// The keys that a caller may read, write and watch, and its tenant's share of the member.
#[derive(Clone, Default)]
pub struct PrefixRestriction {
    prefix: Option<Prefix>,
    call: Option<Arc<Call>>,
}

impl PrefixRestriction {
    pub fn of<T>(request: &Request<T>) -> Self {
        let prefix = request
            .extensions()
            .get::<Identity>()
            .and_then(|identity| identity.prefix.clone());
        Self { prefix, call: request.extensions().get().cloned() }
    }

    /// Returns `None` for a caller that may use all keys.
    pub fn prefix(&self) -> Option<&Prefix> {
        self.prefix.as_ref()
    }

    pub fn tenant(&self) -> Option<&Tenant> {
        self.call.as_ref().map(|call| call.tenant.as_ref())
    }

    /// Returns a channel for responses. That of a confined caller holds one, and any other holds `capacity`.
    pub fn channel<T>(&self, capacity: usize) -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
        mpsc::channel(if self.call.is_some() { 1 } else { capacity })
    }

    /// See [`Call::reserve_response`].
    pub fn reserve_response(&self, response: &impl Message) -> Result<(), Status> {
        self.call
            .as_ref()
            .map_or(Ok(()), |call| call.reserve_response(response.encoded_len()))
    }

    /// See [`Call::reserve_request`].
    pub fn reserve_request(&self, bytes: usize) -> Result<(), Status> {
        self.call.as_ref().map_or(Ok(()), |call| call.reserve_request(bytes))
    }

    /// Runs `read` on a blocking thread. A confined caller waits for one of its tenant's `threads`, and cannot free it
    /// by cancelling the call.
    pub async fn read_on<T: Send + 'static>(
        &self,
        threads: fn(&Tenant) -> &Arc<Semaphore>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = match self.tenant() {
            Some(tenant) => threads(tenant).clone().acquire_owned().await.ok(),
            None => None,
        };
        spawn_blocking(move || {
            let _turn = turn;
            read()
        })
        .await
    }

    /// Checks a key, or the prefix of a watch.
    ///
    /// # Errors
    /// PERMISSION_DENIED.
    pub fn check_key(&self, key: &[u8]) -> Result<(), Status> {
        match &self.prefix {
            Some(prefix) if !prefix.contains(key) => Err(denied(prefix)),
            _ => Ok(()),
        }
    }

    /// Checks both ends of a range.
    ///
    /// # Errors
    /// PERMISSION_DENIED.
    pub fn check_range(&self, range: &RangeRequest) -> Result<(), Status> {
        match &self.prefix {
            Some(prefix) if range.end > prefix.end() => Err(denied(prefix)),
            _ => self.check_key(&range.start),
        }
    }

    /// Checks the operations, and the compares too, because a failed one returns the key's value.
    ///
    /// # Errors
    /// PERMISSION_DENIED.
    pub fn check_txn(&self, txn: &Txn) -> Result<(), Status> {
        txn.keys().try_for_each(|key| self.check_key(key))
    }

    /// Makes a transaction that creates a nested cluster also record that the caller's prefix owns it. Otherwise a
    /// caller could hide keys from the usage and the drop of its prefix.
    ///
    /// # Errors
    /// PERMISSION_DENIED, if the transaction writes that record itself.
    pub fn claim_nested(&self, txn: &mut Txn) -> Result<(), Status> {
        let Some(prefix) = &self.prefix else { return Ok(()) };
        let key = prefix.key(OWNS_NESTED_KEY);
        if txn.written_keys().any(|written| *written == key) {
            return Err(Status::permission_denied(format!("only the store writes the key {}", key.escape_ascii())));
        }

        if txn
            .puts()
            .any(|put| Prefix::identified_by(&put.key).is_some_and(|cluster| cluster != *prefix))
        {
            txn.ops
                .push(Op { op: Some(op::Op::Put(op::Put { key, ..Default::default() })) });
        }
        Ok(())
    }
}

fn denied(prefix: &Prefix) -> Status {
    let message = format!("the certificate is confined to the prefix {prefix}");
    Status::with_details(Code::PermissionDenied, message, Bytes::copy_from_slice(prefix.as_bytes()))
}
