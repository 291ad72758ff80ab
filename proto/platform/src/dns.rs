//! Resolves host names. With one name server down, each lookup takes 5 s, which is longer than a connection may take.
//! The addresses of members and load balancers are therefore kept, and stand in while DNS is slow or fails.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use dns_lookup::LookupErrorKind;
use parking_lot::Mutex;

use crate::log_throttle::Throttle;
use crate::single_flight::SingleFlight;

/// How long a connection waits for a lookup if it has an alternative.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause between the lookups of [`keep_refreshing`].
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Far more than a cluster has members and load balancers, so that only former ones are forgotten.
const KNOWN_HOSTS_MAX: usize = 256;

static LAST: Mutex<KnownHosts> = Mutex::new(KnownHosts(VecDeque::new()));

/// The addresses that are kept, the latest first.
struct KnownHosts(VecDeque<(String, Vec<IpAddr>)>);

impl KnownHosts {
    fn get(&self, host: &str) -> Option<Vec<IpAddr>> {
        self.0
            .iter()
            .find(|(known, _)| known == host)
            .map(|(_, addresses)| addresses.clone())
    }

    fn insert(&mut self, host: &str, addresses: &[IpAddr]) {
        self.remove(host);
        self.0.push_front((host.to_owned(), addresses.to_vec()));
        self.0.truncate(KNOWN_HOSTS_MAX);
    }

    fn remove(&mut self, host: &str) {
        self.0.retain(|(known, _)| known != host);
    }
}

/// Looks up any host.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    static LOOKUPS: SingleFlight<String, Vec<IpAddr>> = SingleFlight::new();
    LOOKUPS.run(host.to_owned(), |host| look_up(host)).await
}

/// Looks up a member, and falls back on its last addresses if DNS is slow or fails. TLS verifies whoever has them now.
pub async fn resolve_member(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let addresses = match host.parse() {
        Ok(address) => vec![address],
        Err(_) => fresh_or(last_addresses(host), refresh(host)).await?,
    };
    Ok(addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

/// Returns the addresses that are kept for a host.
pub fn last_addresses(host: &str) -> Option<Vec<IpAddr>> {
    LAST.lock().get(host)
}

/// Like [`last_addresses`], but if there are none, waits briefly for a lookup.
pub async fn last_or_first_addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Some(addresses) = last_addresses(host) {
        return Ok(addresses);
    }
    match tokio::time::timeout(LOOKUP_TIMEOUT, refresh(host)).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::new(ErrorKind::TimedOut, format!("DNS lookup of {host}: no answer yet"))),
    }
}

/// Keeps the [`last_addresses`] of a host current. Never returns.
pub async fn keep_refreshing(host: &str) {
    let warnings = Throttle::new(WARNING_INTERVAL);
    loop {
        if let Err(error) = refresh(host).await {
            record_failure(host, &error, &warnings);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn record_failure(host: &str, error: &io::Error, warnings: &Throttle) {
    // Without addresses, each connection that needs them reports the failure itself.
    let Some(addresses) = last_addresses(host) else { return };

    // The addresses of a host that is gone may be given to another one.
    if error.kind() == ErrorKind::NotFound {
        LAST.lock().remove(host);
        tracing::warn!(host, ?addresses, "DNS no longer has this name, so its last addresses are forgotten");
    } else if let Some(suppressed) = warnings.admit() {
        tracing::warn!(%error, ?addresses, suppressed, "DNS lookup failed, so the last addresses stay in use");
    }
}

/// Looks up a host and keeps its addresses. A lookup outlasts its caller, so the next attempt gets its result.
async fn refresh(host: &str) -> io::Result<Vec<IpAddr>> {
    static LOOKUPS: SingleFlight<String, Vec<IpAddr>> = SingleFlight::new();
    LOOKUPS.run(host.to_owned(), |host| look_up_and_keep(host)).await
}

async fn fresh_or<T>(last: Option<T>, lookup: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let Some(last) = last else { return lookup.await };
    Ok(tokio::time::timeout(LOOKUP_TIMEOUT, lookup)
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or(last))
}

fn look_up_and_keep(host: &str) -> io::Result<Vec<IpAddr>> {
    static WARNINGS: Throttle = Throttle::new(WARNING_INTERVAL);

    let started = Instant::now();
    let result = look_up(host).inspect(|addresses| LAST.lock().insert(host, addresses));
    let elapsed = started.elapsed();
    if elapsed > 2 * LOOKUP_TIMEOUT
        && let Some(suppressed) = WARNINGS.admit()
    {
        tracing::warn!(host, seconds = elapsed.as_secs(), suppressed, "DNS lookup is slow; check the name servers");
    }
    result
}

fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
    match dns_lookup::lookup_host(host) {
        Ok(addresses) => Ok(addresses.collect()),
        Err(error) => {
            let kind = match error.kind() {
                LookupErrorKind::NoName | LookupErrorKind::NoData => ErrorKind::NotFound,
                _ => ErrorKind::Other,
            };
            Err(io::Error::new(kind, format!("DNS lookup of {host}: {error}")))
        }
    }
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

    #[test]
    fn addresses_outlast_the_name_servers_but_not_their_name() {
        let host = "balancer.example";
        let addresses = vec![IpAddr::from([192, 0, 2, 1])];
        let warnings = Throttle::new(WARNING_INTERVAL);
        LAST.lock().insert(host, &addresses);

        record_failure(host, &ErrorKind::Other.into(), &warnings);
        assert_eq!(last_addresses(host), Some(addresses));

        record_failure(host, &ErrorKind::NotFound.into(), &warnings);
        assert_eq!(last_addresses(host), None);
    }

    #[tokio::test]
    async fn a_members_addresses_are_kept() {
        let addresses = resolve_member("localhost", 2379).await.unwrap();
        assert_eq!((LAST.lock().get("localhost").unwrap()[0], 2379), (addresses[0].ip(), addresses[0].port()));
    }
}
