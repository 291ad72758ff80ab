//! Reads the input's files, and records them in the report.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kuorum_schema::text::to_utf8_bytes;

use crate::check::report::Report;

/// The size of the largest manifest that the kubelet reads. Upstream: `maxConfigLength`.
const FILE_BYTES_MAX: usize = 10 << 20;

/// Returns a file's text, with `\n` at the ends of its lines.
pub fn read(path: &Path, report: &mut Report) -> Result<String> {
    let content = read_start(path)?;
    ensure!(content.len() <= FILE_BYTES_MAX, "{} has more than {FILE_BYTES_MAX} bytes", path.display());
    report.add_file(path);

    Ok(String::from_utf8_lossy(&to_utf8_bytes(&content))
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

/// Returns a file's content, or one byte more than the limit.
pub fn read_start(path: &Path) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut content))
        .with_context(|| format!("read {}", path.display()))?;
    Ok(content)
}

/// Returns the files of a directory by name. Like the kubelet and systemd, it skips hidden ones.
pub fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))? {
        let entry = entry?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        // The target of a dangling link may exist on the server's machine, so reading it must report an error.
        let may_be_file = std::fs::metadata(entry.path()).map_or(true, |metadata| metadata.is_file());
        if may_be_file && !is_hidden {
            files.push(entry.path());
        }
    }

    files.sort();
    Ok(files)
}
