//! Gives the same chains to the verifier and to `verify.go`.

use std::io::{Seek, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_certificates::Roots;
use kuorum_certificates::tls::TrustedServers;
use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::chains::{self, Case, Certificates};
use super::{Report, Verdict, seeded_rng};
use crate::builder::NOW;

#[test]
#[ignore = "needs Go"]
fn chains_are_verified_as_by_go() {
    let cases = chains::generate(&mut seeded_rng());
    let chains: Vec<_> = cases.iter().map(Case::build).collect();
    let verdicts = verify_with_go(&cases, &chains);
    assert_eq!(verdicts.len(), cases.len());

    let mut report = Report::default();
    for ((case, chain), theirs) in cases.iter().zip(&chains).zip(&verdicts) {
        let variations: Vec<_> = case.variations.iter().map(|(_, variation)| variation.name.as_str()).collect();
        report.record(&case.describe(), &variations, &verify(chain, case.host), theirs);
    }
    report.finish();
}

fn verify(Certificates { trusted, sent }: &Certificates, host: Option<&str>) -> Verdict {
    let Some(host) = host else { return crate::verify(trusted, sent) };

    let verifier = TrustedServers(Arc::new(Roots::from_der(trusted).map_err(|error| error.to_string())?));
    let host = ServerName::try_from(host).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.unsigned_abs()));
    verifier
        .verify_server_cert(&sent[0], &sent[1..], &host, &[], now)
        .map(drop)
        .map_err(|error| error.to_string())
}

fn verify_with_go(cases: &[Case], chains: &[Certificates]) -> Vec<Verdict> {
    let encode = |all: &[CertificateDer<'_>]| all.iter().map(|der| STANDARD.encode(der)).collect::<Vec<_>>().join(" ");
    let mut input = tempfile::tempfile().unwrap();
    for (case, chain) in cases.iter().zip(chains) {
        let host = case.host.unwrap_or_default();
        writeln!(input, "{NOW}\t{host}\t{}\t{}", encode(&chain.trusted), encode(&chain.sent)).unwrap();
    }
    input.rewind().unwrap();

    let mut go = Command::new("go");
    go.args(["run", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/comparison/verify.go")]);
    let output = go
        .stdin(input)
        .stderr(Stdio::inherit())
        .output()
        .expect("go must be on the PATH");
    assert!(output.status.success());

    let verdict = |line: &str| if line == "ok" { Ok(()) } else { Err(line.to_owned()) };
    String::from_utf8_lossy(&output.stdout).lines().map(verdict).collect()
}
