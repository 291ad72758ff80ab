//! The leader's tasks that remove keys whose time to live has ended, and idle clients.

use std::time::Duration;

use futures_util::future::try_join_all;
use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;
use kuorum_proto::v1::command;

use super::Housekeeping;
use crate::consensus::propose_at;
use crate::timing::ticks;

/// Interval between the leader's scans for expired keys. A key expires at most this much late, plus the commit latency.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum keys per expiry command, which is one transaction and therefore one batch of events.
const EXPIRE_KEYS_MAX: usize = 256;
/// Interval between scans for idle clients.
const CLIENT_EVICTION_INTERVAL: Duration = Duration::from_secs(60);

impl Housekeeping {
    pub(super) async fn expire(self) {
        self.gate.opened().await;
        let mut ticks = ticks(EXPIRY_INTERVAL);
        loop {
            ticks.tick().await;
            let now_ms = self.store.clock().now_ms();
            while self.is_leader() {
                let due = self
                    .read("the expired keys", move |store| store.expired_keys(now_ms, EXPIRE_KEYS_MAX))
                    .await;
                let Some(keys) = due else { break };
                if keys.is_empty() {
                    break;
                }

                // Where a command has one revision, a watch that resumed after one deletion would miss the others.
                let per_command = if self.node.feature_level() >= REVISION_PER_CHANGE_LEVEL {
                    keys.len()
                } else {
                    1
                };
                let commands = keys.chunks(per_command).map(|keys| command::Expire { keys: keys.to_vec() });
                let proposals = commands.map(|expire| propose_at(&self.node, now_ms, command::Body::Expire(expire)));
                if let Err(error) = try_join_all(proposals).await {
                    tracing::info!(%error, "expired keys were not deleted; the leader will try again");
                    break;
                }
            }
        }
    }

    pub(super) async fn evict_idle_clients(self) {
        let mut ticks = ticks(CLIENT_EVICTION_INTERVAL);
        loop {
            ticks.tick().await;
            if !self.is_leader() {
                continue;
            }

            let idle = self.read("the idle clients", |store| store.idle_clients()).await;
            if let Some(client_ids) = idle
                && !client_ids.is_empty()
            {
                let command = command::ForgetClients { client_ids };
                let now_ms = self.store.clock().now_ms();
                if let Err(error) = propose_at(&self.node, now_ms, command::Body::ForgetClients(command)).await {
                    tracing::info!(%error, "idle clients were not evicted; the leader will try again");
                }
            }
        }
    }
}
