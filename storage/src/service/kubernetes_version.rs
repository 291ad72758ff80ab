//! The `KubernetesVersion` service, with which an operator, who may not write keys, raises a cluster's version.

use bytes::Bytes;
use kuorum_proto::kubernetes_version::{ADMISSION_EPOCH_KEY, ROLLBACK_KEY, VERSION_GUARD_KEY, VERSION_KEY};
use kuorum_proto::prefix::INCOMPLETE_KEY;
use kuorum_proto::v1::kubernetes_version_server::KubernetesVersion;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{Compare, Op, RaiseKubernetesVersionRequest, RaiseKubernetesVersionResponse, Txn, op};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::StoreService;
use super::prefixes::parse_prefix;
use crate::consensus::{Limits, Reply, Submission, TxnReply};
use crate::mvcc::CLIENT_ID_BYTES;
use crate::tls::Role;

#[tonic::async_trait]
impl KubernetesVersion for StoreService {
    async fn raise(
        &self,
        request: Request<RaiseKubernetesVersionRequest>,
    ) -> Result<Response<RaiseKubernetesVersionResponse>, Status> {
        let restriction = self.check_access(&request, &[Role::Operator])?;
        self.history.admit(None, &restriction).await?;
        let client_id = Bytes::copy_from_slice(&rand::random::<[u8; CLIENT_ID_BYTES]>());
        let (reply, mut replies) = mpsc::unbounded_channel();
        let txn = transaction(request.into_inner())?;
        self.proposer
            .submit(Submission::new(client_id, 1, txn, Limits::All, Reply::new(reply, None)));

        let Some((TxnReply::Result(result), _)) = replies.recv().await else {
            return Err(Status::unavailable("this member is not the leader"));
        };

        match result.outcome {
            Some(Outcome::Committed(_)) => Ok(Response::new(RaiseKubernetesVersionResponse {})),
            Some(Outcome::Rejected(rejection)) => Err(Status::unavailable(rejection.message)),
            _ => Err(Status::aborted("the version has changed meanwhile, or a restore or a drop is unfinished")),
        }
    }
}

fn transaction(request: RaiseKubernetesVersionRequest) -> Result<Txn, Status> {
    let prefix = parse_prefix(&request.prefix)?;
    let compare = |key, mod_revision| Compare { key: prefix.key(key), mod_revision };
    let put = |key, value| op::Op::Put(op::Put { key: prefix.key(key), value, ttl_seconds: 0 });
    let ops = [
        put(VERSION_KEY, request.version),
        put(VERSION_GUARD_KEY, request.guard),
        put(ADMISSION_EPOCH_KEY, request.admission_epoch),
        op::Op::Delete(prefix.key(ROLLBACK_KEY)),
    ];

    let compares = vec![compare(VERSION_KEY, request.mod_revision), compare(INCOMPLETE_KEY, 0)];
    Ok(Txn {
        seq: 1,
        compares,
        ops: ops.map(|op| Op { op: Some(op) }).into(),
    })
}
