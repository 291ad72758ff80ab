//! Compiles the `LD_PRELOAD` libraries with which tests change a server's system calls.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Compiles the C code `source` into the file `library`.
pub(crate) fn compile(source: &str, library: &Path) -> Result<()> {
    let file = library.with_extension("c");
    fs::write(&file, source)?;

    let mut compile = Command::new("cc");
    compile.args(["-O2", "-shared", "-fPIC", "-o"]).arg(library).arg(file);
    let output = compile.output().context("start the C compiler (cc)")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
