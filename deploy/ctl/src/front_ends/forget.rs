//! `ctl forget-front-ends`: deletes the identity Leases of front-ends that will not return.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use http::{Method, StatusCode};
use kuorum_go_syntax::{List, ServerUrl};
use kuorum_recovery::Api;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::request::identity_lease::ADDRESS_ANNOTATION;
use kuorum_schema::value::name::ITEMS;
use tokio::task::spawn_blocking;

use super::{LEASES, annotation, describe, list};
use crate::api::ApiClient;
use crate::cli::terminal::printable;
use crate::cluster::print_json;
use crate::confirmation::Confirmation;
use crate::{ConnectionArgs, KubeconfigArgs, Output};

/// Stands for every port of a host.
const ANY_PORT: u16 = 0;
/// A front-end renews its Lease every 10 s.
const SILENCE_MIN: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// Comma-separated names or addresses of all front-ends that exist, each with an optional port
    #[arg(long, value_name = "HOST", required = true)]
    except: Vec<List<ServerUrl>>,
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Runs `ctl forget-front-ends`.
pub(crate) async fn run(args: ForgetArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    // The client blocks, while this thread drives its connections.
    let api = Arc::new(ApiClient::new(&connection.kubeconfig(args.kubeconfig))?);
    let before = read_leases(&api).await?;
    let gone = select(Items::<&Lease>::of(&before[ITEMS]).iter().collect(), &List::concat(&args.except))?;

    let descriptions: Vec<String> = gone.iter().map(|lease| printable(&describe(lease))).collect();
    if !gone.is_empty() {
        args.confirmation
            .ask(&format!("forgets {}", descriptions.join(", and ")))
            .await?;

        // A running front-end that is forgotten would be left out of the next check of the keys.
        tokio::time::sleep(SILENCE_MIN).await;
        let after = read_leases(&api).await?;
        check_not_renewed(&gone, Items::<&Lease>::of(&after[ITEMS]).iter().collect())?;
    }

    for (lease, description) in gone.iter().zip(&descriptions) {
        let path = format!("{LEASES}/{}", lease.metadata().name());
        let writer = api.clone();
        let response = spawn_blocking(move || writer.call(Method::DELETE, &path, None)).await??;
        let is_gone = response.code.is_success() || response.code == StatusCode::NOT_FOUND;
        ensure!(is_gone, "{description}: {}", response.message());
        if out == Output::Table {
            println!("Forgot {description}.");
        }
    }

    if out == Output::Json {
        let addresses: Vec<&str> = gone.iter().map(|lease| annotation(lease, ADDRESS_ANNOTATION)).collect();
        print_json(&serde_json::json!({"forgotten": addresses}));
    }
    Ok(())
}

async fn read_leases(api: &Arc<ApiClient>) -> Result<Value> {
    let api = api.clone();
    spawn_blocking(move || list(&api)).await?
}

/// Compares versions, because the front-end's clock may differ from this machine's.
fn check_not_renewed(earlier: &[&Lease], current: Vec<&Lease>) -> Result<()> {
    for lease in current {
        let is_renewed = earlier.iter().any(|old| {
            old.metadata().name() == lease.metadata().name()
                && old.metadata().resource_version() != lease.metadata().resource_version()
        });
        ensure!(!is_renewed, "{} is running: stop it, or add it to --except", describe(lease));
    }
    Ok(())
}

/// Returns the Leases of kuorum's front-ends that are not on any of `hosts`.
fn select<'a>(leases: Vec<&'a Lease>, hosts: &[ServerUrl]) -> Result<Vec<&'a Lease>> {
    let mut gone: Vec<&Lease> = leases.iter().copied().filter(|lease| address(lease).is_some()).collect();
    for host in hosts {
        let addresses = (host.written_host.as_str(), host.port.unwrap_or(ANY_PORT)).to_socket_addrs();
        let addresses: Vec<SocketAddr> = addresses.with_context(|| format!("--except {host}"))?.collect();
        let is_on_host = |lease: &&Lease| {
            address(lease)
                .is_some_and(|own| addresses.contains(&own) || addresses.contains(&(own.ip(), ANY_PORT).into()))
        };
        // Its front-end may advertise another address, and would then be forgotten.
        ensure!(leases.iter().any(is_on_host), "no front-end has a Lease with an address of {host}");
        gone.retain(|lease| !is_on_host(lease));
    }
    Ok(gone)
}

fn address(lease: &Lease) -> Option<SocketAddr> {
    annotation(lease, ADDRESS_ANNOTATION).parse().ok()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn only_the_leases_of_other_addresses_are_selected() {
        let leases = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.2:1", "[::1]:1", ""]
            .map(|address| json!({"metadata": {"annotations": {ADDRESS_ANNOTATION: address}}}));
        let gone = |hosts: [&str; 2]| -> Result<Vec<&str>> {
            let gone = select(leases.iter().map(Lease::of).collect(), &hosts.map(|host| host.parse().unwrap()))?;
            Ok(gone.into_iter().map(|lease| annotation(lease, ADDRESS_ANNOTATION)).collect())
        };

        assert_eq!(gone(["127.0.0.1", "[::1]"]).unwrap(), ["127.0.0.2:1"]);
        assert_eq!(gone(["127.0.0.1:2", "127.0.0.2"]).unwrap(), ["127.0.0.1:1", "[::1]:1"]);
        let error = gone(["127.0.0.1", "127.0.0.3"]).unwrap_err();
        assert_eq!(error.to_string(), "no front-end has a Lease with an address of 127.0.0.3");
    }

    #[test]
    fn a_front_end_that_renews_its_lease_is_not_forgotten() {
        let [old, renewed, other] = [("a", "1"), ("a", "2"), ("b", "3")]
            .map(|(name, version)| json!({"metadata": {"name": name, "resourceVersion": version}}));
        let check = |current: &Value| check_not_renewed(&[Lease::of(&old)], vec![Lease::of(current)]);
        assert!(check(&old).is_ok() && check(&other).is_ok());
        assert!(check(&renewed).unwrap_err().to_string().contains("is running"));
    }
}
