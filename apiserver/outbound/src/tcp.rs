//! Resolves host names and opens TCP connections.

use std::net::SocketAddr;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use tower::util::BoxCloneSyncService;

use crate::error::CallError;
use crate::route::Route;

/// The TCP keepalive time, which detects dead peers on idle connections.
const KEEPALIVE: Duration = Duration::from_secs(30);

pub type Tcp = HttpConnector<BoxCloneSyncService<Name, std::vec::IntoIter<SocketAddr>, std::io::Error>>;

/// Builds a TCP connector that only dials resolved addresses that `route` allows.
pub fn tcp_connector(route: Route) -> Tcp {
    // The checked addresses are the ones that get dialed, which prevents DNS rebinding.
    let resolve = tower::service_fn(move |name: Name| async move {
        let not_found = |_| std::io::Error::other(format!("dial tcp: lookup {name}: no such host"));
        let addresses = kuorum_platform::dns::resolve(name.as_str()).await.map_err(not_found)?;
        let addresses: Vec<_> = addresses.into_iter().map(|address| SocketAddr::new(address, 0)).collect();
        if addresses.iter().all(|address| (route.allowed)(address.ip())) {
            Ok(addresses.into_iter())
        } else {
            Err(std::io::Error::other(CallError::AddressNotAllowed))
        }
    });

    let mut tcp = HttpConnector::new_with_resolver(BoxCloneSyncService::new(resolve));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(route.connect_timeout));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp
}
