//! Reserves ports for servers that need their own and their peers' ports before they start.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result};

/// The range lies below the kernel's ephemeral ports, so that no outgoing connection can take a port between the check
/// and the server's start.
const FIRST: u16 = 12_000;
const LAST: u16 = 32_000;
/// `deploy/local/up` uses offsets up to 205 from its base port.
const BLOCK: u16 = 250;

/// A block of ports that no other test, in any process, can reserve until it is dropped.
pub struct Ports {
    /// The first port of the block.
    pub base: u16,
    /// Listens on the last port to hold the reservation, because the other ports look free while their servers are
    /// down.
    _reservation: TcpListener,
}

impl Ports {
    /// Reserves the first block whose ports are all free.
    pub fn reserve() -> Result<Self> {
        let reserve = |base: u16| {
            let last = base + BLOCK - 1;
            let reservation = listen(last)?;
            (base..last)
                .all(|port| listen(port).is_some())
                .then_some(Self { base, _reservation: reservation })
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
        let first = Ports::reserve()?;
        let second = Ports::reserve()?;
        assert!(first.base.abs_diff(second.base) >= BLOCK);
        Ok(())
    }
}
