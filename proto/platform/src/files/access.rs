//! Copies who may use a file to its successor: the owner, the group, the mode, and the extended attributes, which hold
//! ACLs and SELinux labels.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use xattr::FileExt;

use super::MODE_SECRET;

const OWNER: u32 = 0o700;
/// The mode bits of all users but the owner and the group.
pub const OTHERS: u32 = 0o007;

const POSIX_ACL: &str = "system.posix_acl_access";
/// These vouch for the old content or give it privileges, so the kernel too drops or recomputes them at a write.
const ATTRIBUTES_OF_CONTENT: [&str; 3] = ["security.capability", "security.evm", "security.ima"];

/// Who may use a file.
pub struct Access {
    owner: u32,
    group: u32,
    mode: u32,
    /// A value is missing if this process may not read it.
    attributes: Vec<(OsString, Option<Vec<u8>>)>,
}

impl Access {
    pub fn of(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        if !metadata.is_file() {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it is not a regular file"));
        }

        let names = match xattr::list(path) {
            Err(error) if error.kind() == ErrorKind::Unsupported => Vec::new(),
            names => names?.collect(),
        };
        let attributes = names
            .into_iter()
            .filter(|name| !ATTRIBUTES_OF_CONTENT.iter().any(|skipped| name == skipped))
            .map(|name| {
                let value = xattr::get(path, &name).ok().flatten();
                (name, value)
            })
            .collect();
        Ok(Self {
            owner: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o777,
            attributes,
        })
    }

    /// Takes all permissions from other users. Setting an ACL also sets the mode, so the ACL must agree.
    pub fn close_to_others(&mut self) {
        /// An ACL ends with the entry for others, and that with two bytes of permissions and four of an unused ID.
        const ENTRY_END: usize = 6;

        self.mode &= !OTHERS;
        for (name, value) in &mut self.attributes {
            if name == POSIX_ACL
                && let Some([permissions, ..]) = value.as_mut().and_then(|acl| acl.last_chunk_mut::<ENTRY_END>())
            {
                *permissions = 0;
            }
        }
    }

    /// Gives this access to a new, private file, and returns what it could not give. No step opens the file to anyone
    /// whom this access shuts out.
    pub fn give_to(&self, file: &File) -> io::Result<Vec<String>> {
        let new = file.metadata()?;
        let mut lost = Vec::new();

        let has_group = new.gid() == self.group || fchown(file, None, Some(self.group)).is_ok();
        if !has_group {
            lost.push(format!("group {}", self.group));
        }

        // The directory's default ACL may name users whom the previous file does not, and the mode would let them in.
        if has_attribute(file, POSIX_ACL.as_ref()) {
            file.remove_xattr(POSIX_ACL)?;
        }

        // An ACL comes last, because it can take away the permission to set the others. It is only for the same group.
        let (acls, others): (Vec<_>, Vec<_>) = self.attributes.iter().partition(|(name, _)| is_acl(name));
        let mut is_for_same_users = has_group;
        for (name, value) in others.into_iter().chain(acls) {
            let is_wanted = has_group || !is_acl(name);
            if !(is_wanted && value.as_ref().is_some_and(|value| set_attribute(file, name, value))) {
                is_for_same_users &= !is_acl(name);
                lost.push(format!("attribute {}", name.display()));
            }
        }

        let mode = if is_for_same_users { self.mode } else { without_group(self.mode) };
        if !set_mode(file, mode) {
            lost.push(format!("mode {mode:04o}"));
        }

        // The owner comes last, because only the owner may do the above.
        if new.uid() != self.owner && fchown(file, Some(self.owner), None).is_err() {
            lost.push(format!("owner {}", self.owner));
            // The old owner's permissions may not be enough for this process, which now has them.
            set_mode(file, mode | MODE_SECRET);
        }
        Ok(lost)
    }
}

/// POSIX and NFSv4 ACLs are in this namespace.
fn is_acl(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"system.")
}

fn has_attribute(file: &File, name: &OsStr) -> bool {
    file.get_xattr(name).is_ok_and(|value| value.is_some())
}

/// Returns whether the file has the value afterwards. SELinux may forbid setting even the label that it has.
fn set_attribute(file: &File, name: &OsStr, value: &[u8]) -> bool {
    file.get_xattr(name).is_ok_and(|old| old.as_deref() == Some(value)) || file.set_xattr(name, value).is_ok()
}

/// Returns whether the file has the mode afterwards. A needless change could discard an NFSv4 ACL.
fn set_mode(file: &File, mode: u32) -> bool {
    file.metadata().is_ok_and(|old| old.mode() & 0o777 == mode)
        || file.set_permissions(Permissions::from_mode(mode)).is_ok()
}

/// Leaves the group and the others only what both had, for a file whose group bits now apply to different users.
fn without_group(mode: u32) -> u32 {
    let common = (mode >> 3) & mode & OTHERS;
    (mode & OWNER) | (common << 3) | common
}
