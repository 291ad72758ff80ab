//! Every TLS endpoint decides alike whom to trust. [`TABLE`] crosses the endpoints with the states of a certificate;
//! `servers` presents each state to the ports of real servers, and `clients` to the processes that connect to others.

mod clients;
mod connection;
mod pki;
mod reports;
mod servers;
mod site;

use rustls::AlertDescription::{CertificateExpired, CertificateUnknown, HandshakeFailure, UnknownCA};

use connection::Outcome::{self, Accepted, Alert, Closed, Unauthorized};
use pki::State;

/// How each endpoint responds to a certificate of the other side.
struct Row {
    state: State,
    front_end_port: Outcome,
    /// The client port and the peer port.
    member_ports: Outcome,
    /// A member that connects to its peer. It is the only client with roles.
    member_as_client: Outcome,
    /// The other clients of the store.
    store_clients: Outcome,
    /// A front-end that calls a webhook, for which it has no revocation list.
    webhook_client: Outcome,
}

const fn row(
    state: State,
    [front_end_port, member_ports, member_as_client, store_clients, webhook_client]: [Outcome; 5],
) -> Row {
    Row {
        state,
        front_end_port,
        member_ports,
        member_as_client,
        store_clients,
        webhook_client,
    }
}

const TRUSTED: [Outcome; 5] = [Accepted; 5];
const OUT_OF_DATE: [Outcome; 5] = [
    Unauthorized,
    Alert(CertificateExpired),
    Alert(CertificateExpired),
    Alert(CertificateExpired),
    Alert(CertificateExpired),
];
const REVOKED: [Outcome; 5] = [Unauthorized, Alert(HandshakeFailure), Closed, Closed, Accepted];

const TABLE: &[Row] = &[
    row(State::Valid, TRUSTED),
    row(State::Expired, OUT_OF_DATE),
    row(State::NotYetValid, OUT_OF_DATE),
    row(State::RevokedLeaf, REVOKED),
    row(State::RevokedIntermediate, REVOKED),
    row(State::RevokedIntermediateInCaFile, REVOKED),
    row(State::RevokedRoot, REVOKED),
    row(State::RevokedRootAboveCaInFile, REVOKED),
    // Version 1 has no host names, so a server cannot use it.
    row(
        State::Version1,
        [Accepted, Accepted, Alert(CertificateUnknown), Alert(CertificateUnknown), Alert(CertificateUnknown)],
    ),
    row(State::Version1Root, TRUSTED),
    row(State::SelfSigned, [Unauthorized, Alert(UnknownCA), Alert(UnknownCA), Alert(UnknownCA), Alert(UnknownCA)]),
    row(State::SelfSignedInCaFile, TRUSTED),
    row(State::Ca, [Accepted, Alert(HandshakeFailure), Closed, Accepted, Accepted]),
];
