//! Errors that prevent a member from starting or stop it. Each is a single line for the operator.

use kuorum_platform::shell;

use crate::{config, engine};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Config(#[from] config::Error),
    #[error(transparent)]
    Engine(#[from] engine::Error),
    #[error("cannot listen on {address}: {source}; change it with {flag}")]
    Listen { address: String, flag: &'static str, source: std::io::Error },
    #[error("the data directory belongs to member {found:?}, not to {expected:?}")]
    WrongMember { found: String, expected: String },
    #[error("joining the cluster failed: {0}")]
    Join(String),
    #[error(
        "member {name:?} has lost its data: {} is empty, but {by} knows the member (id {id:016x}). It does not start under \
         that id, because it could undo acknowledged writes. Run `{}` (on {by}, for example), \
         then restart it with the same flags. That needs a quorum: if a majority has lost its data, run \
         `kuorum ctl snapshot save --allow-no-quorum` at {by} and restore every member from that file",
        directory.display(),
        replace_command(name)
    )]
    DataLost { name: String, id: u64, directory: std::path::PathBuf, by: String },
    #[error(
        "member {name:?} has founded a second cluster in {}: the members of its former cluster are still calling it. Move \
         that directory aside, run `{}` against the other members, and start it with the flags \
         that the command prints. To keep the new cluster instead, stop the other members",
        directory.display(),
        replace_command(name)
    )]
    SecondCluster { name: String, directory: std::path::PathBuf },
    #[error(
        "member {name:?} has lost its data: {} is empty, but the members of its former cluster are calling it, so it does \
         not found a new one. Run `{}` against them, and start it with the flags that the \
         command prints; under kubeadm, reset the node and join it again. To found a new cluster, stop the other members",
        directory.display(),
        replace_command(name)
    )]
    FormerPeers { name: String, directory: std::path::PathBuf },
    #[error(transparent)]
    Start(#[from] kuorum_raft::StartError),
    #[error(transparent)]
    Admin(#[from] kuorum_raft::AdminError),
    #[error("the member stopped after a fatal error: {0}")]
    Fatal(String),
    #[error(
        "{cause}. Do not delete the data directory, which may be the only copy. If a restart fails too and the other members \
         have a quorum, move it aside and run `{}`. Without them, restore a backup, or save \
         what is readable with `{}`",
        replace_command(name),
        salvage_command(directory)
    )]
    Damaged { cause: Box<Error>, name: String, directory: std::path::PathBuf },
}

fn replace_command(member: &str) -> String {
    shell::command(&["kuorum", "ctl", "member", "replace", member])
}

fn salvage_command(directory: &std::path::Path) -> String {
    let directory = directory.to_string_lossy();
    shell::command(&["kuorum", "ctl", "snapshot", "save", "FILE", "--data-dir", &directory, "--skip-damaged"])
}

impl Error {
    /// Adds the remedy if damaged data has kept the member from starting.
    pub(crate) fn with_remedy(self, name: &str, directory: &std::path::Path) -> Self {
        let is_damage = match &self {
            Self::Engine(engine::Error::Corrupt(_)) => true,
            Self::Start(error) => error.is_damage(),
            _ => false,
        };
        if is_damage { self.into_damaged(name, directory) } else { self }
    }

    /// Adds the remedy for damaged data.
    pub(crate) fn into_damaged(self, name: &str, directory: &std::path::Path) -> Self {
        Self::Damaged {
            cause: Box::new(self),
            name: name.to_owned(),
            directory: directory.to_path_buf(),
        }
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;
