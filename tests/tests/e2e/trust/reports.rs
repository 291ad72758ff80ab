//! What servers keep and what they report when a file or a credential is bad.

use anyhow::{Result, ensure};
use kuorum_tests::{lock_machine, wait};
use rustls::pki_types::CertificateDer;
use rustls::version::TLS13;
use serde_json::Value;

use super::connection::Outcome::{Accepted, Unauthorized};
use super::connection::{Connection, peer_certificate};
use super::pki::State;
use super::site::{PORTS, Port, Site};

fn connect(site: &Site, port: Port, state: State) -> Result<Connection> {
    Connection::new(site, port, &TLS13, &site.pki.credentials[&state])
}

fn serving_certificate(site: &Site, port: Port) -> Result<CertificateDer<'static>> {
    let mut connection = connect(site, port, State::Valid)?;
    let outcome = connection.request()?;
    ensure!(outcome == Accepted, "{port:?}: {outcome:?}");
    peer_certificate(connection.tls())
}

/// A file that a server follows.
struct Watched {
    port: Port,
    subject: &'static str,
    path: &'static str,
}

const WATCHED: [Watched; 6] = [
    Watched {
        port: Port::FrontEnd,
        subject: "certificate",
        path: "front-end.pem",
    },
    Watched { port: Port::FrontEnd, subject: "client CA", path: "ca.crt" },
    Watched {
        port: Port::FrontEnd,
        subject: "revocation list",
        path: "ca.crl",
    },
    Watched {
        port: Port::Client,
        subject: "certificate",
        path: "member.pem",
    },
    Watched { port: Port::Client, subject: "trusted CA", path: "ca.crt" },
    Watched {
        port: Port::Client,
        subject: "revocation list",
        path: "ca.crl",
    },
];

/// Waits until the metrics and the status page say of every file that its reload has failed, or that it has not.
fn wait_for_reports(site: &Site, has_failed: bool) -> Result<()> {
    for Watched { port, subject, path } in WATCHED {
        let sample = format!(r#"kuorum_file_reload_failed{{file="{subject}",path="{path}"}} {}"#, u8::from(has_failed));
        wait::until(format!("{sample} at {port:?}"), || {
            Ok(site.get(port, "/metrics")?.contains(&sample).then_some(()))
        })?;

        let server = if port == Port::FrontEnd { "This front-end" } else { "member" };
        let entry = format!("{server}: {subject} {path}");
        wait::until(format!("a change of {entry:?} on the status page"), || {
            let mut state: Value = serde_json::from_str(&site.get(Port::FrontEnd, "/ui/state")?)?;
            let failed: Vec<String> = serde_json::from_value(state["failedReloads"].take())?;
            Ok((failed.contains(&entry) == has_failed).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn bad_files_leave_the_old_content_in_force_and_are_reported_until_they_are_renewed() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    site.revoke()?;
    let _servers = site.start_servers("")?;
    let old = PORTS
        .iter()
        .map(|&port| serving_certificate(&site, port))
        .collect::<Result<Vec<_>>>()?;

    let not_yet_valid = site.pki.credentials[&State::NotYetValid].pem();
    site.write("front-end.pem", &not_yet_valid)?;
    site.write("member.pem", &not_yet_valid)?;
    site.write("ca.crt", "not a bundle")?;
    site.write("ca.crl", "not a list")?;
    wait_for_reports(&site, true)?;
    for (port, old) in PORTS.into_iter().zip(&old) {
        ensure!(serving_certificate(&site, port)? == *old, "{port:?} has given up its valid certificate");
        ensure!(connect(&site, port, State::RevokedLeaf)?.request()? != Accepted, "{port:?} has dropped its list");
    }

    site.renew()?;
    site.write("ca.crt", &site.pki.ca_file)?;
    site.revoke()?;
    wait_for_reports(&site, false)?;
    for (port, old) in PORTS.into_iter().zip(&old) {
        ensure!(serving_certificate(&site, port)? != *old, "{port:?} has missed the renewal");
    }
    Ok(())
}

#[test]
fn rejected_credentials_are_logged_with_their_cause_and_without_the_secret() -> Result<()> {
    const TOKEN: &str = "a-secret-that-no-authenticator-knows";

    let _machine = lock_machine();
    let site = Site::new()?;
    site.revoke()?;

    let servers = site.start_servers("")?;
    let wait_for_warning = |cause: &str| {
        let is_warning = |line: &str| {
            ["WARN", "credentials rejected", cause]
                .into_iter()
                .all(|part| line.contains(part))
        };
        wait::until(format!("a warning with {cause:?}"), || {
            Ok(servers.front_end.output().lines().any(is_warning).then_some(()))
        })
    };

    site.send_token(TOKEN)?.wait()?;
    wait_for_warning("invalid bearer token")?;
    for (state, cause) in
        [(State::Expired, "has expired"), (State::RevokedLeaf, "is revoked"), (State::SelfSigned, "unknown authority")]
    {
        ensure!(connect(&site, Port::FrontEnd, state)?.request()? == Unauthorized, "{state:?}");
        wait_for_warning(cause)?;
    }

    ensure!(!servers.front_end.output().contains(TOKEN));
    Ok(())
}
