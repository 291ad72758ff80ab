//! What the session does when a member refuses it: it follows a restore, and keeps away from anything else.

use kuorum_proto::v1::{HistoryIdentity, Position};
use tonic::{Code, Status};

use super::{Session, SessionEnd};
use crate::remote::lineage::{is_rolled_back, refusing_history};
use crate::remote::position::start_of;
use crate::remote::read_client::read_client;
use crate::watch::WatchError;

impl Session {
    /// Loads the history of the member at `url`, if the session ended because that history has replaced the cached one.
    ///
    /// # Errors
    /// The reason why the session has ended, in all other cases.
    pub(super) async fn recover_from_refusal(&mut self, url: &str, end: SessionEnd) -> Result<(), SessionEnd> {
        if let SessionEnd::Status(status) = &end
            && status.code() == Code::PermissionDenied
            && !status.details().is_empty()
        {
            return Err(self.report_wrong_prefix(status));
        }
        let (SessionEnd::Status(status), Some(own)) = (&end, self.position.history()) else {
            return Err(end);
        };

        if is_rolled_back(status) {
            self.leave_service()?;
            return Err(SessionEnd::OtherHistory(format!(
                "{}; this front-end is out of service until it is restarted or the store begins a new history, which \
                 takes feature level 2 and a certificate that is not confined",
                status.message()
            )));
        }

        match refusing_history(status) {
            Some(other) => self.follow_successor(url, own, other).await,
            None => Err(end),
        }
    }

    /// A front-end that has served keeps trying, because its certificate may have been replaced by mistake.
    fn report_wrong_prefix(&self, denied: &Status) -> SessionEnd {
        let reason = format!("{}, but --etcd-prefix is {}", denied.message(), self.keyspace.prefix);
        let has_served = self.position.history().is_some();
        if !has_served && let Some(cache) = self.cache.upgrade() {
            cache.wrong_prefix.send_replace(Some(reason.clone()));
        }
        SessionEnd::WrongPrefix(reason)
    }

    /// Stops serving and writing, because the cluster is being restored or dropped.
    pub(super) fn suspend(&mut self) -> SessionEnd {
        self.writer.suspend();
        self.leave_service().err().unwrap_or(SessionEnd::Incomplete)
    }

    async fn follow_successor(
        &mut self,
        url: &str,
        own: HistoryIdentity,
        other: HistoryIdentity,
    ) -> Result<(), SessionEnd> {
        if let Err(reason) = self.lineage.check(&self.members, own, self.revision(), url, other).await {
            return Err(SessionEnd::OtherHistory(format!(
                "the member has {other}, but this front-end has {own} and does not follow it: {reason}; bring back the \
                 right members, or restart this front-end to accept that history"
            )));
        }

        let channel = self.members.channel(url).await?;
        let mut client = read_client(channel, &self.contact);
        if self.lineage.is_predecessor(&other) {
            self.leave_service()?;
            // The leader refuses a revision that it lacks, and begins a new history, which the next session follows.
            let position = Position { revision: self.revision(), ..start_of(other) };
            return self.load(&mut client, Some(position)).await;
        }

        tracing::warn!(%url, "the store has replaced {own} with {other}; reloading the caches and ending all watches");
        self.load(&mut client, Some(start_of(other))).await?;
        self.lineage.record_predecessor(own);
        Ok(())
    }

    /// Stops serving from caches that hold changes which the store has lost. The next load resumes service.
    fn leave_service(&mut self) -> Result<(), SessionEnd> {
        self.loaded = false;
        let cache = self.store()?;
        cache.context.progress.set_ready(false);
        for resource in cache.resources() {
            resource.shared.hub.reset(self.revision(), WatchError::HistoryLost, || {});
        }
        Ok(())
    }
}
