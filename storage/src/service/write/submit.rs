//! Reads the requests of a write stream, checks each transaction, and submits it once there is room. While there is
//! none, flow control blocks the front-end.

use std::sync::Arc;

use futures_util::TryStreamExt;
use kuorum_proto::v1::WriteRequest;
use kuorum_proto::v1::txn_result::rejected::Code;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;

use super::measure::{Measured, Rejection, measure_some, validate};
use super::{Requests, WriteStream, shutting_down};
use crate::consensus::{Limits, Replies, Reply, Submission};
use crate::mvcc::CLIENT_ID_BYTES;
use crate::service::status::{from_join, from_mvcc};
use crate::tenant::Tenant;

/// Maximum pending transactions of a stream that is not confined.
const OUTSTANDING_MAX: usize = 4_096;

pub(super) struct Submitter<'a> {
    stream: &'a WriteStream,
    replies: Replies,
    outstanding: Arc<Semaphore>,
}

impl<'a> Submitter<'a> {
    pub fn new(stream: &'a WriteStream, replies: Replies) -> Self {
        Self {
            stream,
            replies,
            outstanding: Arc::new(Semaphore::new(OUTSTANDING_MAX)),
        }
    }

    pub async fn run(self, mut requests: Requests) -> Result<(), Status> {
        let WriteStream { service, restriction, not_leader, .. } = self.stream;
        while let Some(request) = requests.try_next().await? {
            if service.history.admit(request.position.as_ref(), restriction).await.is_err() {
                // The front-end's session reports the reason. The stream only has to say that nothing was proposed.
                not_leader.cancel();
                break;
            }

            match restriction.tenant() {
                Some(tenant) => self.submit_confined(tenant, request).await?,
                None => self.submit_trusted(request).await?,
            }
        }
        Ok(())
    }

    async fn submit_trusted(&self, request: WriteRequest) -> Result<(), Status> {
        let WriteRequest { client_id, acked_below, txns, .. } = request;
        for mut txn in txns {
            let reply = Reply::new(self.replies.clone(), self.outstanding.clone().acquire_owned().await.ok());
            let checked = match client_id.len() {
                CLIENT_ID_BYTES => validate(&mut txn, &self.stream.restriction),
                _ => Err(Rejection::new(Code::Unknown, "client_id must have 16 bytes")),
            };
            match checked {
                Ok(()) => self.submit(Submission::new(client_id.clone(), acked_below, txn, Limits::All, reply))?,
                Err(Rejection { code, message }) => reply.reject(txn.seq, code, &message),
            }
        }
        Ok(())
    }

    /// Each transaction takes its cost from the tenant's budget, until its result is sent.
    async fn submit_confined(&self, tenant: &Tenant, request: WriteRequest) -> Result<(), Status> {
        let WriteStream { service, restriction, .. } = self.stream;
        let client_id = tenant.client_id(&request.client_id, Instant::now());
        let mut txns = request.txns.into_iter();

        while !txns.as_slice().is_empty() {
            let store = service.store.clone();
            let caller = restriction.clone();
            let measuring = tenant.begin_submitting(move || (measure_some(&store, &caller, &mut txns), txns));
            let (_turn, (measured, rest)) = measuring.await.map_err(from_join)?;
            txns = rest;

            for Measured { seq, cost, txn } in measured.map_err(from_mvcc)? {
                let bytes = tenant.write_bytes.clone().acquire_many_owned(cost as u32).await;
                let reply = Reply::within(self.replies.clone(), bytes.ok());
                match (txn, &client_id) {
                    (Ok(txn), Some(client_id)) => {
                        let reply = reply.holding(tenant.admit_to_log(cost).await);
                        let submission =
                            Submission::new(client_id.clone(), request.acked_below, txn, Limits::All, reply);
                        // More front-ends do not give a tenant a larger share.
                        self.submit(submission.for_tenant(tenant.flow.clone(), cost))?;
                    }
                    (Ok(_), None) => {
                        reply.reject(
                            seq,
                            Code::Overloaded,
                            "too many front-ends with this prefix have started recently",
                        );
                    }
                    (Err(Rejection { code, message }), _) => reply.reject(seq, code, &message),
                }
            }
        }
        Ok(())
    }

    fn submit(&self, submission: Submission) -> Result<(), Status> {
        if self.stream.service.proposer.submit(submission) {
            Ok(())
        } else {
            Err(shutting_down())
        }
    }
}
