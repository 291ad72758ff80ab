//! Presents client certificates to the servers' ports, on new, resumed and open connections, with TLS 1.2 and 1.3.

use anyhow::{Context, Result, ensure};
use kuorum_tests::{lock_machine, wait};
use rustls::AlertDescription::CertificateExpired;
use rustls::{ALL_VERSIONS, SupportedProtocolVersion};
use time::{Duration, OffsetDateTime};

use super::connection::Outcome::{self, Accepted, Alert, Closed, Unauthorized};
use super::connection::{Connection, is_resumed};
use super::pki::{Credential, NAME, PEER_ROLE, leaf_params};
use super::site::{PORTS, Port, Site};
use super::{Row, TABLE};

#[test]
fn ports_decide_as_the_table_says() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    let _servers = site.start_servers("")?;
    check_table(&site)?;
    check_expiry(&site)
}

impl Row {
    fn at(&self, port: Port) -> Outcome {
        if port == Port::FrontEnd {
            self.front_end_port
        } else {
            self.member_ports
        }
    }
}

fn check_table(site: &Site) -> Result<()> {
    let mut sessions = Vec::new();
    for row in TABLE {
        for session in Session::open_all(site, &site.pki.credentials[&row.state])? {
            let expected = if row.state.is_revoked() {
                Accepted
            } else {
                row.at(session.open.port)
            };
            ensure!(session.last == expected, "{:?} at {}: {:?}", row.state, session.describe(), session.last);
            sessions.push((row, session));
        }
    }

    site.revoke()?;
    wait::until("the revocation of all open connections", || {
        sessions.iter_mut().try_for_each(|(_, session)| session.poll())?;
        let is_pending = sessions
            .iter()
            .any(|(row, session)| row.state.is_revoked() && session.last == Accepted);
        Ok((!is_pending).then_some(()))
    })?;
    sessions.iter_mut().try_for_each(|(_, session)| session.poll())?;

    for (row, session) in &sessions {
        let port = session.open.port;
        let open = if row.state.is_revoked() && port != Port::FrontEnd {
            Closed
        } else {
            row.at(port)
        };
        let checked = session.check(site, &site.pki.credentials[&row.state], open, row.at(port));
        checked.with_context(|| format!("{:?} at {}", row.state, session.describe()))?;
    }
    Ok(())
}

/// A front-end verifies each request. A member keeps the connection of a certificate that expires, as etcd does.
fn check_expiry(site: &Site) -> Result<()> {
    let Expiring { credential, not_after, mut sessions } = open_before_expiry(site)?;
    wait::until("the expiry", || {
        let has_expired = OffsetDateTime::now_utc().unix_timestamp() > not_after.unix_timestamp();
        sessions.iter_mut().try_for_each(Session::poll)?;
        Ok(has_expired.then_some(()))
    })?;

    for session in &sessions {
        let checked = match session.open.port {
            Port::FrontEnd => session.check(site, &credential, Unauthorized, Unauthorized),
            Port::Client | Port::Peer => session.check(site, &credential, Accepted, Alert(CertificateExpired)),
        };
        checked.with_context(|| format!("after the expiry, at {}", session.describe()))?;
    }
    Ok(())
}

struct Expiring {
    credential: Credential,
    not_after: OffsetDateTime,
    sessions: Vec<Session>,
}

/// Finds a lifetime that is long enough for this machine to connect.
fn open_before_expiry(site: &Site) -> Result<Expiring> {
    let mut lifetime = Duration::SECOND;
    wait::until("connections with a short-lived certificate", || {
        lifetime += Duration::SECOND;
        let not_after = OffsetDateTime::now_utc() + lifetime;
        let mut params = leaf_params(NAME, PEER_ROLE)?;
        params.not_after = not_after;

        let credential = site.pki.root.issue(params)?;
        let sessions = Session::open_all(site, &credential)?;
        let are_accepted = sessions.iter().all(|session| session.last == Accepted);
        Ok(are_accepted.then_some(Expiring { credential, not_after, sessions }))
    })
}

/// A connection that stays open while the state of its certificate changes.
struct Session {
    open: Connection,
    version: &'static SupportedProtocolVersion,
    /// The outcome of its last request.
    last: Outcome,
}

impl Session {
    fn open_all(site: &Site, credential: &Credential) -> Result<Vec<Self>> {
        let mut sessions = Vec::new();
        for port in PORTS {
            for &version in ALL_VERSIONS {
                let mut open = Connection::new(site, port, version, credential)?;
                let last = open.request()?;
                sessions.push(Session { open, version, last });
            }
        }
        Ok(sessions)
    }

    fn describe(&self) -> String {
        format!("the port {:?} with {:?}", self.open.port, self.version)
    }

    fn poll(&mut self) -> Result<()> {
        if self.last == Accepted {
            self.last = self.open.request()?;
        }
        Ok(())
    }

    /// Expects `open` of this connection, and `further` of a resumed and of a new one.
    fn check(&self, site: &Site, credential: &Credential, open: Outcome, further: Outcome) -> Result<()> {
        ensure!(self.last == open, "open connection: {:?}", self.last);

        let mut resumed = self.open.resume(site)?;
        let outcome = resumed.request()?;
        ensure!(outcome == further, "resumed connection: {outcome:?}");
        let should_resume = self.open.port == Port::FrontEnd;
        ensure!(is_resumed(resumed.tls()) == should_resume, "front-ends resume sessions, and members do not");

        let outcome = Connection::new(site, self.open.port, self.version, credential)?.request()?;
        ensure!(outcome == further, "new connection: {outcome:?}");
        Ok(())
    }
}
