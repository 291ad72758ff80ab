//! Members that run under the name `etcd`, with certificates as installers issue them, enforce their TLS settings.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::ports::Ports;
use kuorum_tests::process::Process;
use kuorum_tests::{lock_machine, paths, wait};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
};
use time::{Duration, OffsetDateTime};

/// Offsets of a member's ports.
const CLIENT: u16 = 0;
const PEER: u16 = 1;
const METRICS: u16 = 2;
const PORTS_PER_MEMBER: u16 = 3;

/// A directory with a CA, and ports for members that use it.
struct Site {
    dir: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
    ports: Ports,
}

impl Site {
    /// Also issues `member.crt`. It has no role and no member's name, and serves both listeners of all members.
    fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "ca");
        fs::write(dir.path().join("ca.crt"), params.self_signed(&key)?.pem())?;
        std::os::unix::fs::symlink(paths::kuorum(), dir.path().join("etcd"))?;

        let site = Self {
            dir,
            issuer: Issuer::new(params, key),
            ports: Ports::reserve()?,
        };
        site.issue("member", "localhost", &[])?;
        Ok(site)
    }

    /// Issues a certificate whose common name is also its serial number. Without `usages` it has all.
    fn issue(&self, name: &str, host: &str, usages: &[ExtendedKeyUsagePurpose]) -> Result<()> {
        let mut params = CertificateParams::new([host.to_owned()])?;
        let key = KeyPair::generate()?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        params.extended_key_usages = usages.to_vec();
        fs::write(self.path().join(format!("{name}.key")), key.serialize_pem())?;
        Ok(fs::write(self.path().join(format!("{name}.crt")), params.signed_by(&key, &self.issuer)?.pem())?)
    }

    /// Writes `crl.der` and `crl.pem`.
    fn revoke(&self, names: &[&str]) -> Result<()> {
        let now = OffsetDateTime::now_utc();
        let revoked = |name: &&str| RevokedCertParams {
            serial_number: name.as_bytes().to_vec().into(),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };

        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::DAY,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: names.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };

        let list = params.signed_by(&self.issuer)?;
        for (file, content) in [("crl.der", list.der().to_vec()), ("crl.pem", list.pem()?.into_bytes())] {
            fs::write(self.path().join("new"), content)?;
            fs::rename(self.path().join("new"), self.path().join(file))?;
        }
        Ok(())
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn url(&self, member: u16, port: u16) -> String {
        format!("https://localhost:{}", self.ports.base + member * PORTS_PER_MEMBER + port)
    }

    /// Starts a member. `settings` are flags and `ETCD_…` variables.
    fn start(&self, member: u16, settings: &str) -> Result<Process> {
        let [client, peer, metrics] = [CLIENT, PEER, METRICS].map(|port| self.url(member, port));
        let line = format!(
            "--name=m{member} --data-dir=m{member} --unsafe-no-fsync --listen-client-urls={client}
             --listen-peer-urls={peer} --listen-metrics-urls={metrics}
             --cert-file=member.crt --key-file=member.key --trusted-ca-file=ca.crt
             --peer-cert-file=member.crt --peer-key-file=member.key --peer-trusted-ca-file=ca.crt {settings}"
        );

        let (flags, variables): (Vec<_>, Vec<_>) = line.split_whitespace().partition(|word| word.starts_with("--"));
        let mut command = Command::new(self.path().join("etcd"));
        command
            .current_dir(self.path())
            .args(flags)
            .envs(variables.iter().filter_map(|word| word.split_once('=')));
        Process::start("etcd", command, &self.path().join(format!("m{member}.log")))
    }

    /// Gets `url` with the certificate `name`, and returns the body if there is a response. `flags` go to curl.
    fn get(&self, url: &str, name: &str, flags: &str) -> Result<Option<String>> {
        let line = format!("-s -m 60 --noproxy * --cacert ca.crt --cert {name}.crt --key {name}.key {flags} {url}");
        let output = Command::new("curl")
            .current_dir(self.path())
            .args(line.split_whitespace())
            .output()?;
        Ok(output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    fn wait_until_healthy(&self, process: &mut Process, member: u16, name: &str) -> Result<()> {
        wait::until(format!("the health of member {member}"), || {
            process.check_alive()?;
            let health = self.get(&format!("{}/health", self.url(member, METRICS)), name, "")?;
            Ok(health.filter(|body| body.contains(r#""health":"true""#)).map(drop))
        })
    }

    /// Returns whether a port of the first member completes a handshake and responds.
    fn admits(&self, port: u16, name: &str, flags: &str) -> Result<bool> {
        Ok(self.get(&self.url(0, port), name, &format!("--http2 {flags}"))?.is_some())
    }
}

#[test]
fn versions_and_cipher_suites_are_enforced() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    let tls12 = |cipher| format!("--tls-max 1.2 --ciphers ECDHE-ECDSA-{cipher}");
    let aes128 = tls12("AES128-GCM-SHA256");
    let aes256 = tls12("AES256-GCM-SHA384");
    let suites = "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";

    for (settings, admitted, rejected) in [
        ("ETCD_TLS_MIN_VERSION=TLS1.3", vec!["--tlsv1.3"], "--tls-max 1.2"),
        ("--tls-max-version=TLS1.2", vec!["--tls-max 1.2"], "--tlsv1.3"),
        (suites, vec![aes128.as_str(), "--tlsv1.3"], aes256.as_str()),
    ] {
        let mut member = site.start(0, settings)?;
        site.wait_until_healthy(&mut member, 0, "member")?;
        for port in [CLIENT, PEER, METRICS] {
            for flags in &admitted {
                ensure!(site.admits(port, "member", flags)?, "{settings} rejects {flags} on port {port}");
            }
            ensure!(!site.admits(port, "member", rejected)?, "{settings} admits {rejected} on port {port}");
        }
        member.terminate()?;
    }
    Ok(())
}

#[test]
fn allowed_names_and_revocations_are_enforced() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    site.issue("good", "*.example.org", &[])?;
    site.issue("bad", "example.net", &[])?;
    site.revoke(&["bad"])?;

    for (settings, restricted, open) in [
        ("ETCD_CLIENT_CERT_ALLOWED_HOSTNAME=a.example.com,a.example.org", CLIENT, PEER),
        ("--client-cert-allowed-cn=good", CLIENT, PEER),
        ("--client-crl-file=crl.der", CLIENT, PEER),
        ("--peer-cert-allowed-hostname=a.example.org", PEER, CLIENT),
        ("--peer-cert-allowed-cn=other,good", PEER, CLIENT),
        ("--peer-crl-file=crl.pem", PEER, CLIENT),
    ] {
        let mut member = site.start(0, settings)?;
        site.wait_until_healthy(&mut member, 0, "good")?;
        ensure!(site.admits(restricted, "good", "")?, "{settings} rejects an allowed certificate");
        ensure!(!site.admits(restricted, "bad", "")?, "{settings} admits another certificate");
        ensure!(site.admits(open, "bad", "")?, "{settings} restricts the other port");
        member.terminate()?;
    }
    Ok(())
}

#[test]
fn a_revocation_list_is_reloaded_and_must_be_valid() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    let mut member = site.start(0, "--client-crl-file=ca.crt")?;
    ensure!(!member.wait()?.success() && member.output().contains("not a revocation list"), "{}", member.output());

    site.issue("client", "client", &[])?;
    site.revoke(&[])?;
    let mut member = site.start(0, "--client-crl-file=crl.pem")?;
    site.wait_until_healthy(&mut member, 0, "client")?;
    site.revoke(&["client"])?;
    wait::until("the revocation", || Ok((!site.admits(CLIENT, "client", "")?).then_some(())))?;
    ensure!(site.admits(CLIENT, "member", "")?, "another certificate is rejected too");
    Ok(())
}

#[test]
fn members_form_a_cluster_with_certificates_that_do_not_name_them() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    // With a certificate that cannot be a client's, the cluster forms only if --peer-client-cert-file is used.
    site.issue("server", "localhost", &[ExtendedKeyUsagePurpose::ServerAuth])?;

    let peers: Vec<_> = (0..3).map(|member| format!("m{member}={}", site.url(member, PEER))).collect();
    let settings = format!(
        "--initial-cluster={} --peer-cert-file=server.crt --peer-key-file=server.key
         --peer-client-cert-file=member.crt --peer-client-key-file=member.key --peer-cert-allowed-cn=server,member",
        peers.join(",")
    );
    let mut members = (0..3).map(|member| site.start(member, &settings)).collect::<Result<Vec<_>>>()?;
    for (process, member) in members.iter_mut().zip(0..) {
        site.wait_until_healthy(process, member, "member")?;
    }

    // The others elect a leader without the first member, which then joins them again.
    members[0].terminate()?;
    site.wait_until_healthy(&mut members[1], 1, "member")?;
    site.wait_until_healthy(&mut site.start(0, &settings)?, 0, "member")
}

#[test]
fn a_plaintext_url_on_loopback_announces_the_stream_limit() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    let port = site.ports.base + PORTS_PER_MEMBER;
    let urls = format!("{},http://127.0.0.1:{port}", site.url(0, CLIENT));
    let mut member = site.start(0, &format!("--listen-client-urls={urls} --max-concurrent-streams=77"))?;
    site.wait_until_healthy(&mut member, 0, "member")?;

    let mut connection = TcpStream::connect(("127.0.0.1", port))?;
    connection.set_read_timeout(Some(wait::TIMEOUT))?;
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
    let mut header = [0; 9];
    connection.read_exact(&mut header)?;
    let mut settings = vec![0; header[2].into()];
    connection.read_exact(&mut settings)?;

    // A setting is an identifier of two bytes and a value of four. 3 is SETTINGS_MAX_CONCURRENT_STREAMS.
    ensure!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0, 77]), "{settings:?}");
    Ok(())
}
