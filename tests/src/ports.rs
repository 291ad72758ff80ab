//! Ports for servers that must know theirs, and their neighbours', before they start.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result};

/// Below the range that the kernel hands to outgoing connections, so that none of these takes a port away between
/// the check here and the server's start.
const FIRST: u16 = 12_000;
const LAST: u16 = 32_000;
/// `deploy/local/up` uses offsets up to 205 from its base port.
const BLOCK: u16 = 250;

/// A block of ports that no other test takes, in this process or another, until it is dropped.
pub struct Ports {
    /// The first port of the block.
    pub base: u16,
    /// Listens on the last port. The other ports look free whenever their servers are down.
    _reservation: TcpListener,
}

impl Ports {
    /// Reserves the first block whose ports are all free.
    pub fn reserve() -> Result<Self> {
        let reserve = |base: u16| {
            let last = base + BLOCK - 1;
            let reservation = listen(last)?;
            (base..last).all(|port| listen(port).is_some()).then_some(Self { base, _reservation: reservation })
        };
        let found = (FIRST..LAST).step_by(BLOCK.into()).find_map(reserve);
        found.with_context(|| format!("no {BLOCK} free ports in a row between {FIRST} and {LAST}"))
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_stays_reserved_while_its_servers_are_down() -> Result<()> {
        let (first, second) = (Ports::reserve()?, Ports::reserve()?);
        assert!(first.base.abs_diff(second.base) >= BLOCK);
        Ok(())
    }
}
