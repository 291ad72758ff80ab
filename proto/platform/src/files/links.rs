//! Follows symbolic links to the file that is to be replaced, unless another user may have planted them.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{Uid, geteuid};

use super::parent_of;

/// As in Linux.
const LINKS_MAX: usize = 40;
/// The mode bits of a directory such as `/tmp`: sticky, and writable by all.
const SHARED_DIRECTORY: u32 = 0o1002;

/// Returns the name that `path` finally leads to, which need not exist.
///
/// # Errors
/// [`ErrorKind::PermissionDenied`] if another user could redirect the content or receive it: with a link to something
/// that is not theirs, or with a file or link in a directory such as `/tmp`.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_path_buf();
    let mut foreign_links = Vec::new();

    for _ in 0..=LINKS_MAX {
        let directory = parent_of(&path).metadata()?;
        let entry = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return check_owners(&foreign_links, directory.uid()).map(|()| path);
            }
            entry => entry?,
        };

        let owner = entry.uid();
        if is_foreign(owner) && owner != directory.uid() && directory.mode() & SHARED_DIRECTORY == SHARED_DIRECTORY {
            return Err(denied(&path, owner, "is in a directory that all users can write to"));
        }
        if !entry.is_symlink() {
            return check_owners(&foreign_links, owner).map(|()| path);
        }

        let target = path.with_file_name(fs::read_link(&path)?);
        if is_foreign(owner) {
            foreign_links.push(Link { path, owner });
        }
        path = target;
    }
    Err(Errno::ELOOP.into())
}

struct Link {
    path: PathBuf,
    owner: u32,
}

fn is_foreign(owner: u32) -> bool {
    let owner = Uid::from_raw(owner);
    !owner.is_root() && owner != geteuid()
}

fn check_owners(links: &[Link], target_owner: u32) -> io::Result<()> {
    match links.iter().find(|link| link.owner != target_owner) {
        Some(link) => Err(denied(&link.path, link.owner, "links to another user's file; name that file instead")),
        None => Ok(()),
    }
}

fn denied(path: &Path, owner: u32, reason: &str) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, format!("{} belongs to user {owner}, and {reason}", path.display()))
}
