//! Recognizes compressed snapshots, as k3s, RKE2 and backup jobs write them, to tell the user how to unpack them.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

struct Format {
    name: &'static str,
    magic: &'static [u8],
    /// Writes the content of the file that follows to standard output.
    command: &'static str,
}

const FORMATS: [Format; 6] = [
    Format { name: "gzip", magic: b"\x1f\x8b", command: "gzip -dc" },
    Format { name: "zip", magic: b"PK\x03\x04", command: "unzip -p" },
    Format {
        name: "zstd",
        magic: b"\x28\xb5\x2f\xfd",
        command: "zstd -dc",
    },
    Format { name: "xz", magic: b"\xfd7zXZ\x00", command: "xz -dc" },
    Format { name: "bzip2", magic: b"BZh", command: "bzip2 -dc" },
    Format { name: "lz4", magic: b"\x04\x22\x4d\x18", command: "lz4 -dc" },
];
const MAGIC_BYTES_MAX: u64 = 6;

/// Fails for a compressed file. A pipe passes, since looking would consume its start.
pub fn ensure_uncompressed(path: &Path) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    let mut start = Vec::new();
    File::open(path)?.take(MAGIC_BYTES_MAX).read_to_end(&mut start)?;

    let Some(Format { name, command, .. }) = FORMATS.iter().find(|format| start.starts_with(format.magic)) else {
        return Ok(());
    };
    let message = format!("this file is compressed with {name}: unpack it with `{command} FILE > NEW-FILE`");
    Err(io::Error::new(ErrorKind::InvalidData, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(content: &[u8]) -> io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), content)?;
        ensure_uncompressed(file.path())
    }

    #[test]
    fn only_a_compressed_file_gets_the_command_that_unpacks_it() {
        for format in FORMATS {
            let error = check(format.magic).unwrap_err().to_string();
            assert!(error.contains(format.command), "{error}");
        }
        check(b"").unwrap();
        check(&[0; 32]).unwrap();
    }
}
