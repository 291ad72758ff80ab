//! Resolves host names. With one name server down, each lookup takes 5 s, which is longer than a connection may take.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::single_flight::SingleFlight;

/// How long a connection waits for a lookup if it can use an earlier one.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// Far more than a cluster has members, so that only former ones are forgotten.
const KNOWN_HOSTS_MAX: usize = 256;

static LAST: Mutex<KnownHosts> = Mutex::new(KnownHosts(VecDeque::new()));

/// The addresses of the members that have been resolved, the latest first.
struct KnownHosts(VecDeque<(String, Vec<IpAddr>)>);

impl KnownHosts {
    fn get(&self, host: &str) -> Option<Vec<IpAddr>> {
        self.0
            .iter()
            .find(|(known, _)| known == host)
            .map(|(_, addresses)| addresses.clone())
    }

    fn insert(&mut self, host: &str, addresses: &[IpAddr]) {
        self.0.retain(|(known, _)| known != host);
        self.0.push_front((host.to_owned(), addresses.to_vec()));
        self.0.truncate(KNOWN_HOSTS_MAX);
    }
}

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
            let last = LAST.lock().get(host);
            fresh_or(last, LOOKUPS.run(host.to_owned(), |host| look_up_member(host))).await?
        }
    };
    Ok(addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

async fn fresh_or<T>(last: Option<T>, lookup: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let Some(last) = last else { return lookup.await };
    Ok(tokio::time::timeout(LOOKUP_TIMEOUT, lookup)
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or(last))
}

fn look_up_member(host: &str) -> io::Result<Vec<IpAddr>> {
    let started = Instant::now();
    let result = look_up(host).inspect(|addresses| LAST.lock().insert(host, addresses));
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
    let found = (host, 0)
        .to_socket_addrs()
        .map_err(|error| io::Error::other(format!("DNS lookup of {host}: {error}")))?;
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
        let error = fresh_or(None, fails()).await.map(drop).unwrap_err().to_string();
        assert!(error.contains("no name server"), "{error}");
    }

    #[test]
    fn the_host_that_was_resolved_longest_ago_is_forgotten() {
        let mut hosts = KnownHosts(VecDeque::new());
        for number in 0..KNOWN_HOSTS_MAX {
            hosts.insert("current", &[]);
            hosts.insert(&format!("former-{number}"), &[]);
        }
        assert_eq!(["current", "former-0", "former-1"].map(|host| hosts.get(host).is_some()), [true, false, true]);
    }

    #[tokio::test]
    async fn a_members_addresses_are_kept() {
        let addresses = resolve_member("localhost", 2379).await.unwrap();
        assert_eq!((LAST.lock().get("localhost").unwrap()[0], 2379), (addresses[0].ip(), addresses[0].port()));
    }
}
