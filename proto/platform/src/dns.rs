//! Resolves host names. With one name server down, each lookup takes 5 s, which is longer than a connection may take.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::single_flight::SingleFlight;

/// How long a connection waits for a lookup if it can use an earlier one.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The addresses of each member that has been resolved.
static LAST: Mutex<BTreeMap<String, Vec<IpAddr>>> = Mutex::new(BTreeMap::new());

/// Looks up any host.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    static LOOKUPS: SingleFlight<String, Vec<IpAddr>> = SingleFlight::new();
    LOOKUPS.run(host.to_owned(), |host| look_up(host)).await
}

/// Looks up a member, and falls back on its last addresses if DNS is slow or fails. TLS verifies whoever has them now.
/// A lookup outlasts its caller, so the next attempt gets its result.
pub async fn resolve_member(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static LOOKUPS: SingleFlight<String, Vec<IpAddr>> = SingleFlight::new();
    let addresses = match host.parse() {
        Ok(address) => vec![address],
        Err(_) => {
            let last = LAST.lock().get(host).cloned();
            fresh_or(last, LOOKUPS.run(host.to_owned(), |host| look_up_member(host))).await?
        }
    };
    Ok(addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

async fn fresh_or<T>(last: Option<T>, lookup: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let Some(last) = last else { return lookup.await };
    Ok(tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok().and_then(Result::ok).unwrap_or(last))
}

fn look_up_member(host: &str) -> io::Result<Vec<IpAddr>> {
    let started = Instant::now();
    let result = look_up(host).inspect(|addresses| drop(LAST.lock().insert(host.to_owned(), addresses.clone())));
    if started.elapsed() > 2 * LOOKUP_TIMEOUT {
        tracing::warn!(
            host,
            seconds = started.elapsed().as_secs(),
            "DNS lookup of a member is slow; check the name servers"
        );
    }
    result
}

fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
    let found =
        (host, 0).to_socket_addrs().map_err(|error| io::Error::other(format!("DNS lookup of {host}: {error}")))?;
    Ok(found.map(|address| address.ip()).collect())
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_stand_in_for_a_lookup_that_hangs_or_fails() {
        let fails = || ready(Err(io::Error::other("no name server")));
        assert_eq!(fresh_or(Some("last"), ready(Ok("new"))).await.unwrap(), "new");
        assert_eq!(fresh_or(Some("last"), pending()).await.unwrap(), "last");
        assert_eq!(fresh_or(Some("last"), fails()).await.unwrap(), "last");
        assert!(fresh_or(None, fails()).await.is_err());
    }

    #[tokio::test]
    async fn a_members_addresses_are_kept() {
        let addresses = resolve_member("localhost", 2379).await.unwrap();
        assert_eq!((LAST.lock()["localhost"][0], 2379), (addresses[0].ip(), addresses[0].port()));
    }
}
