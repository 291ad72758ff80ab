//! `kuorum pki scraper`: issues the client certificates with which Prometheus reads metrics.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;

use super::ca::client_leaf;
use super::directory::{ensure_leaf, lock};
use super::layout::Layout;

const USER: &str = "metrics";
/// The bootstrap policy lets this group read a front-end's metrics and probes. It is no role of the store, so a member
/// allows nothing else either.
const GROUP: &str = "system:monitoring";

#[derive(Args, Debug)]
pub(super) struct ScraperArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    pub dir: PathBuf,
    /// Validity in days of the certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub days: u32,
}

/// Issues those of the two certificates that are missing, and returns the paths written.
pub(super) fn issue(layout: &Layout, days: u32) -> Result<Vec<PathBuf>> {
    let _lock = lock(layout)?;
    let mut written = Vec::new();

    let leaf = client_leaf(USER, GROUP);
    for (signer, pair) in [(layout.ca(), layout.scraper()), (layout.store_ca(), layout.store_scraper())] {
        let organization = ensure_leaf(&pair, &leaf, &signer, days, &mut written)?;
        // A member of that name has the same file, and its certificate gives access to all data.
        ensure!(organization == leaf.organization, "{} exists, and is not a scraper's", pair.cert.display());
    }
    Ok(written)
}
