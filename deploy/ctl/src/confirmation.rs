//! Asks the operator before a command changes a cluster.

use std::io::{IsTerminal, stdin};

use anyhow::{Result, ensure};
use clap::Args;

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Confirmation {
    /// Proceed without asking
    #[arg(long, short = 'y')]
    pub yes: bool,
}

impl Confirmation {
    /// Fails unless the operator agrees. `effect` continues a sentence that starts with "This".
    pub async fn ask(self, effect: &str) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        ensure!(stdin().is_terminal(), "this {effect}: confirm it with --yes");
        eprint!("This {effect}. Continue? [y/N] ");

        // Not one of the runtime's threads, for which the process would wait after a signal.
        let (sender, line) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(stdin().lines().next()));
        let line = line.await?.transpose()?.unwrap_or_default();
        ensure!(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"), "canceled");
        Ok(())
    }
}
