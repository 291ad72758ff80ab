//! Role-based authorization of gRPC calls, by the connection's identity.

use kuorum_raft::network::header;
use kuorum_raft::ports::PeerIdentity;
use tokio::sync::watch;
use tonic::{Request, Status};

use crate::tls::{Identity, Role};

/// Checks that the request's connection has one of `roles`.
///
/// # Errors
/// PERMISSION_DENIED.
pub fn require_role<T>(request: &Request<T>, roles: &[Role]) -> Result<(), Status> {
    let Some(identity) = request.extensions().get::<Identity>() else {
        return Err(Status::permission_denied("connection without an identity"));
    };

    identity.require_role(roles).map_err(Status::permission_denied)
}

/// Returns an interceptor for the raft service that admits only peers and attaches the member name from their
/// certificate. Without TLS, on loopback, and for [`Role::AnyPeer`], the sender id in the request is trusted.
#[allow(clippy::result_large_err)]
pub fn peer_interceptor(
    cluster: watch::Receiver<kuorum_raft::Status>,
) -> impl FnMut(Request<()>) -> Result<Request<()>, Status> + Clone {
    move |mut request: Request<()>| {
        require_role(&request, &[Role::Peer])?;
        let name = match request.extensions().get::<Identity>() {
            Some(identity) if identity.role == Some(Role::Peer) => identity.name.clone(),
            _ => claimed_sender(&request, &cluster.borrow()).unwrap_or_default(),
        };
        request.extensions_mut().insert(PeerIdentity { name });
        Ok(request)
    }
}

/// Returns the name of the member whose id the request carries as its sender.
fn claimed_sender(request: &Request<()>, cluster: &kuorum_raft::Status) -> Option<String> {
    let id = metadata_number(request, header::FROM)?;
    cluster.membership.membership.members.get(&id).map(|m| m.name.clone())
}

/// Returns whether `request` is a Raft message from a member of the cluster `cluster_id`.
pub fn is_raft_message<T>(request: &Request<T>, cluster_id: u64) -> bool {
    require_role(request, &[Role::Peer]).is_ok() && metadata_number(request, header::CLUSTER) == Some(cluster_id)
}

/// Returns a number from the request's metadata.
pub fn metadata_number<T>(request: &Request<T>, key: &str) -> Option<u64> {
    request.metadata().get(key)?.to_str().ok()?.parse().ok()
}
