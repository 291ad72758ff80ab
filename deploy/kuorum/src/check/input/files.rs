//! Reads the input's files, and records them in the report.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kuorum_schema::text::to_utf8_bytes;

use crate::check::report::Report;
use crate::settings;

/// Returns a file's text, with `\n` at the ends of its lines.
pub fn read(path: &Path, report: &mut Report) -> Result<String> {
    let content = settings::read_bounded(path)?;
    report.add_file(path);
    Ok(String::from_utf8_lossy(&to_utf8_bytes(&content))
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

/// Returns the files of a directory by name. Like the kubelet and systemd, it skips hidden ones.
pub fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))? {
        let entry = entry?;
        if entry.path().is_file() && !entry.file_name().as_encoded_bytes().starts_with(b".") {
            files.push(entry.path());
        }
    }

    files.sort();
    Ok(files)
}
