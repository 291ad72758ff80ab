//! The means of breaking a dependency that several of them share.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::dependencies::relay::{Address, Behavior, Callers, FaultyRelay};

use super::case::Fault;
use super::setup::{Setup, start_in_own_session};

/// A dependency that is ready to fail in the way of its case.
pub trait Breakable {
    /// `victims` are the names of the servers for which it fails.
    fn inject(&mut self, victims: &[String]) -> Result<()>;

    fn repair(&mut self, victims: &[String]) -> Result<()>;
}

pub fn pids(cluster: &Cluster, servers: &[String]) -> Result<Vec<u32>> {
    servers.iter().map(|name| cluster.pid(name)).collect()
}

/// Returns the address of a URL on loopback.
pub fn address_of(url: &str) -> Result<Address> {
    let port = url.rsplit(':').next().unwrap_or_default().parse()?;
    Ok(loopback(port))
}

pub fn loopback(port: u16) -> Address {
    Address::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}

/// Returns how a relay causes a fault that needs no second server.
pub fn network_behavior(fault: Fault) -> Result<Behavior> {
    match fault {
        Fault::Refuses => Ok(Behavior::Refuse),
        Fault::Hangs => Ok(Behavior::Hang),
        Fault::WrongProtocol => Ok(Behavior::Garble),
        _ => bail!("a relay cannot cause the fault {fault:?}"),
    }
}

/// A relay to a server, which misbehaves for the victims.
pub struct Link<'a> {
    cluster: &'a Cluster,
    relay: FaultyRelay,
    behavior: Behavior,
    servers: Vec<Box<dyn Send + 'a>>,
}

impl<'a> Link<'a> {
    pub fn start(setup: &Setup<'a>, address: Address, target: Address, behavior: Behavior) -> Result<Self> {
        let relay = setup.runtime.block_on(FaultyRelay::start(address, target))?;
        Ok(Link { cluster: setup.cluster, relay, behavior, servers: Vec::new() })
    }

    /// Keeps `server`, which stops when it is dropped, for as long as the link.
    pub fn keeping(mut self, server: impl Send + 'a) -> Self {
        self.servers.push(Box::new(server));
        self
    }

    pub fn port(&self) -> u16 {
        self.relay.port()
    }
}

impl Breakable for Link<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        self.relay
            .set(self.behavior.clone(), Callers::Only(pids(self.cluster, victims)?));
        Ok(())
    }

    fn repair(&mut self, _: &[String]) -> Result<()> {
        self.relay.repair();
        Ok(())
    }
}

/// A file of each front-end, which is replaced while it runs.
pub struct Files {
    paths: BTreeMap<String, PathBuf>,
    good: String,
    bad: String,
}

impl Files {
    /// Gives each front-end its own copy of `good`, as the value of all `flags`.
    pub fn install(setup: &mut Setup<'_>, flags: &[&'static str], good: String, bad: String) -> Result<Self> {
        let mut paths = BTreeMap::new();
        for name in setup.cluster.front_end_names() {
            let path = setup.write(&format!("{name}.pem"), &good)?;
            for flag in flags {
                setup.set_flag_of(&name, flag, &path);
            }
            paths.insert(name, path.into());
        }
        Ok(Files { paths, good, bad })
    }
}

impl Breakable for Files {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        victims.iter().try_for_each(|name| replace(&self.paths[name], &self.bad))
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        victims.iter().try_for_each(|name| replace(&self.paths[name], &self.good))
    }
}

/// Readers never see a part of the content.
pub fn replace(path: &Path, content: &str) -> Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, content)?;
    Ok(fs::rename(new, path)?)
}

/// Flags with which the victims are restarted.
pub struct Flags<'a> {
    pub cluster: &'a Cluster,
    pub flags: &'static [&'static str],
    pub good: String,
    pub bad: String,
}

impl Flags<'_> {
    fn restart(&self, servers: &[String], value: &str) -> Result<()> {
        for name in servers {
            let mut server = self.cluster.terminate(name, || Ok(()))?;
            for flag in self.flags {
                server.set_flag(flag, value);
            }
            start_in_own_session(&server)?;
        }
        Ok(())
    }
}

impl Breakable for Flags<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        self.restart(victims, &self.bad)
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.restart(victims, &self.good)
    }
}
