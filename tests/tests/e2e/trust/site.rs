//! A directory with certificates, and the processes that use them.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use kuorum_tests::launch::{FrontEnd, Member};
use kuorum_tests::ports::Ports;
use kuorum_tests::process::Process;
use kuorum_tests::{paths, wait};

use super::TABLE;
use super::pki::{PEER_ROLE, Pki, leaf_params};

/// The ports of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    FrontEnd,
    Client,
    Peer,
}

pub const PORTS: [Port; 3] = [Port::FrontEnd, Port::Client, Port::Peer];

/// The name and the organization of each file `NAME.pem`.
const OWNERS: [(&str, &str); 5] = [
    ("member", PEER_ROLE),
    ("front-end", "kuorum:front-end"),
    ("operator", "kuorum:operator"),
    ("backup", "kuorum:backup"),
    ("admin", "system:masters"),
];

pub struct Site {
    pub pki: Pki,
    dir: tempfile::TempDir,
    ports: Ports,
}

pub struct Servers {
    pub front_end: Process,
    member: Process,
}

impl Site {
    /// There is no revocation list before [`Self::revoke`].
    pub fn new() -> Result<Self> {
        let pki = Pki::new(TABLE.iter().map(|row| row.state))?;
        let site = Site { pki, dir: tempfile::tempdir()?, ports: Ports::reserve()? };
        site.write("ca.crt", &site.pki.ca_file)?;
        site.write("sa.key", &rcgen::KeyPair::generate()?.serialize_pem())?;
        site.renew()?;
        Ok(site)
    }

    /// A file that is replaced keeps its modification time, as it may with `cp -p` or in an image.
    pub fn write(&self, name: &str, content: &str) -> Result<()> {
        let path = self.dir.path().join(name);
        let new = path.with_extension("new");
        fs::write(&new, content)?;
        if let Ok(old) = path.metadata() {
            File::options().write(true).open(&new)?.set_modified(old.modified()?)?;
        }
        Ok(fs::rename(new, path)?)
    }

    pub fn revoke(&self) -> Result<()> {
        self.write("ca.crl", &self.pki.lists)
    }

    pub fn renew(&self) -> Result<()> {
        for (name, organization) in OWNERS {
            self.write(&format!("{name}.pem"), &self.pki.root.issue(leaf_params(name, organization)?)?.pem())?;
        }
        Ok(())
    }

    pub fn port(&self, port: Port) -> u16 {
        self.ports.base + port as u16
    }

    pub fn url(&self, port: Port) -> String {
        format!("https://127.0.0.1:{}", self.port(port))
    }

    /// Starts a member and a front-end, and waits until they are ready.
    pub fn start_servers(&self, front_end_flags: &str) -> Result<Servers> {
        let member = self.start_member("")?;
        let front_end = self.start_front_end(&self.url(Port::Client), front_end_flags)?;
        let mut servers = Servers { front_end, member };
        wait::until("a ready front-end", || {
            servers.member.check_alive()?;
            servers.front_end.check_alive()?;
            Ok((self.get(Port::FrontEnd, "/readyz")?.trim() == "ok").then_some(()))
        })?;
        Ok(servers)
    }

    /// Starts a member without data. `others` continues its `--initial-cluster`.
    pub fn start_member(&self, others: &str) -> Result<Process> {
        let client = self.url(Port::Client);
        let peer = self.url(Port::Peer);
        let data_dir = unique_name();
        let member = Member {
            name: "member",
            data_dir: Path::new(&data_dir),
            client_url: &client,
            peer_url: &peer,
        };
        self.start_kuorum(&format!(
            "{} --unsafe-no-fsync --initial-cluster=member={peer}{others}
             --cert-file=member.pem --key-file=member.pem --trusted-ca-file=ca.crt
             --peer-cert-file=member.pem --peer-key-file=member.pem --peer-trusted-ca-file=ca.crt {}",
            member.arguments().join(" "),
            self.if_list_exists("--client-crl-file=ca.crl --peer-crl-file=ca.crl")
        ))
    }

    pub fn start_front_end(&self, store: &str, flags: &str) -> Result<Process> {
        let front_end = FrontEnd {
            address: "127.0.0.1",
            port: self.port(Port::FrontEnd),
            members: store,
        };
        self.start_kuorum(&format!(
            "{} --service-account-signing-key-file=sa.key
             --tls-cert-file=front-end.pem --tls-private-key-file=front-end.pem
             --client-ca-file=ca.crt --storage-cafile=ca.crt
             --storage-certfile=front-end.pem --storage-keyfile=front-end.pem {flags} {}",
            front_end.arguments().join(" "),
            self.if_list_exists("--client-ca-crl-file=ca.crl")
        ))
    }

    /// A server that starts before the list exists must find it by itself.
    fn if_list_exists<'a>(&self, flags: &'a str) -> &'a str {
        if self.dir.path().join("ca.crl").exists() { flags } else { "" }
    }

    pub fn start_kuorum(&self, arguments: &str) -> Result<Process> {
        let mut command = Command::new(paths::kuorum());
        command
            .current_dir(self.dir.path())
            .env_clear()
            .args(arguments.split_whitespace());
        Process::start("kuorum", command, &self.dir.path().join(unique_name()))
    }

    /// Starts a request to the front-end.
    pub fn send_token(&self, token: &str) -> Result<Process> {
        let mut curl = self.curl(Port::FrontEnd, "/api");
        curl.arg("-H").arg(format!("Authorization: Bearer {token}"));
        Process::start("curl", curl, &self.dir.path().join(unique_name()))
    }

    /// Returns the body that an administrator gets, which is empty without a response.
    pub fn get(&self, port: Port, path: &str) -> Result<String> {
        let file = if port == Port::FrontEnd { "admin.pem" } else { "operator.pem" };
        Ok(String::from_utf8(self.curl(port, path).args(["--cert", file]).output()?.stdout)?)
    }

    fn curl(&self, port: Port, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.current_dir(self.dir.path())
            .args(["-sk", "-m", "60", "--noproxy", "*"])
            .arg(self.url(port) + path);
        curl
    }
}

pub fn unique_name() -> String {
    format!("{:016x}", rand::random::<u64>())
}
