//! The only read of etcd's `KV` service that members serve: that of `etcdctl endpoint health`.

use kuorum_etcd::api::kv_server::Kv;
use kuorum_etcd::api::{RangeRequest, RangeResponse};
use kuorum_raft::threads::spawn_blocking;
use tonic::{Request, Response, Status};

use super::{EtcdService, NO_KEYS, READERS, errors};
use crate::mvcc::{Alarm, Bounds};
use crate::service::status::{from_join, from_mvcc};

const HEALTH_KEY: &[u8] = b"health";

#[tonic::async_trait]
impl Kv for EtcdService {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let RangeRequest { key, range_end, revision, .. } = request.get_ref();
        if key != HEALTH_KEY || !range_end.is_empty() || *revision > 0 {
            return Err(Status::unimplemented(NO_KEYS));
        }

        let (_, range) = self.admit(request, READERS)?;
        if !range.serializable {
            self.fence().await?;
        }

        let store = self.cluster.store.clone();
        if Alarm::is_corrupt(&store.counters().alarms, self.cluster.identity.member_id) {
            return Err(errors::corrupt());
        }

        // Every role may make this call, so a value that an import has brought along is only counted.
        let read = spawn_blocking(move || {
            let mut count = 0;
            let count_key = |_: &[u8], _| {
                count += 1;
                true
            };
            store.scan_keys(&Bounds::single(HEALTH_KEY), count_key).map(|_| count)
        });
        let count = read.await.map_err(from_join)?.map_err(from_mvcc)?;
        Ok(Response::new(RangeResponse { header: self.header(), count, ..Default::default() }))
    }
}
