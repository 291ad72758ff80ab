//! Decides whether a member with an empty data directory creates a cluster, joins one, or must not start.
//!
//! A member that lost its data also lost its votes and acknowledged entries. Under its old id it could help elect a
//! leader that lacks acknowledged writes. Its disk looks like that of a new member, so it queries its peers:
//! - In an existing cluster, a member id is bound to the first data directory that claims it: by its name or, if it was
//!   added without one, by its peer URL.
//! - A new cluster is created when all members of `--initial-cluster` report no data in two consecutive rounds. With
//!   `--bootstrap-with-majority`, a majority is enough once the rest have been unreachable for five seconds. The
//!   first member by name creates it and sends the others the list of founders, because different lists would produce
//!   different first log entries.
//!
//! In all other cases the member waits.

mod discovery;
mod server;
mod split_brain;

use tokio_util::sync::CancellationToken;

use self::discovery::Discovery;
pub use self::server::BootstrapServers;
use self::server::DiscoveryResponder;
pub use self::split_brain::SplitBrainCheck;
use crate::config::Config;
use crate::engine::data_dir::{DataDir, Identity};
use crate::error::{Error, Result};
use crate::transport::connect::PeerConnector;

/// Returns the identity stored in the data directory, or discovers and stores one. During discovery, the server from
/// `start_server` responds to other members.
///
/// # Errors
/// If the directory belongs to another member, the id is bound to another directory, or the cluster has no
/// member of this name.
pub async fn identify(
    config: &Config,
    directory: &DataDir,
    connector: &PeerConnector,
    start_server: impl FnOnce(DiscoveryResponder) -> BootstrapServers,
) -> Result<Identity> {
    match directory.identity()? {
        Some(identity) if identity.name != config.name => {
            return Err(Error::WrongMember { found: identity.name, expected: config.name.clone() });
        }
        Some(identity) => return Ok(identity),
        None => {}
    }

    let discovery = Discovery::new(config, directory)?;
    let called = CancellationToken::new();
    let responder = DiscoveryResponder {
        cluster_id: discovery.cluster_id,
        founder: discovery.founder.clone(),
        initial_cluster: discovery.names.clone(),
        called: called.clone(),
    };

    let discovered = if discovery.names.len() == 1 {
        let identity = discovery.single_member()?;
        if let Some(listening_time) = split_brain::listening_time(config)? {
            let server = start_server(responder);
            let _ = tokio::time::timeout(listening_time, called.cancelled()).await;
            server.close().await;
        }

        if called.is_cancelled() {
            return Err(Error::FormerPeers {
                name: config.name.clone(),
                directory: directory.root().to_path_buf(),
            });
        }
        identity
    } else {
        let server = start_server(responder);
        let discovered = discovery.discover(config, connector, directory).await;
        server.close().await;
        discovered?
    };
    directory.set_identity(&discovered)?;
    Ok(discovered)
}
