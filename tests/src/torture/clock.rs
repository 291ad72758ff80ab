//! Injects clock jumps with an `LD_PRELOAD` library that adds an offset from a file to the wall clock. The servers need
//! no support for it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::sandbox::find_program;

/// The compiled preload library, which requires a C compiler.
pub struct Clocks {
    library: PathBuf,
    directory: PathBuf,
}

impl Clocks {
    /// Builds the library.
    ///
    /// # Errors
    /// If there is no C compiler or compilation fails.
    pub fn build(directory: &Path) -> Result<Self> {
        let source = directory.join("clock.c");
        fs::write(&source, include_str!("clock.c"))?;
        let library = directory.join("clock.so");
        let compiler = find_program("cc")
            .or_else(|| find_program("clang"))
            .context("no C compiler (cc, clang)")?;
        let output = Command::new(compiler)
            .args(["-O2", "-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .arg("-ldl")
            .output()
            .context("start the C compiler")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { library, directory: directory.to_path_buf() })
    }

    /// Makes `server` use the clock called `name`.
    ///
    /// # Errors
    /// If the offset file cannot be written.
    pub fn attach(&self, name: &str, server: &mut Command) -> Result<()> {
        server.envs(self.env(name)?);
        Ok(())
    }

    /// Returns the variables with which a process uses the clock called `name`.
    ///
    /// # Errors
    /// If the offset file cannot be written.
    pub fn env(&self, name: &str) -> Result<[(&'static str, String); 2]> {
        let file = self.file(name);
        if !file.exists() {
            fs::write(&file, 0_i64.to_ne_bytes())?;
        }
        Ok([("LD_PRELOAD", self.library.display().to_string()), ("TORTURE_CLOCK", file.display().to_string())])
    }

    /// Sets a clock's offset from real time in seconds, which may be negative.
    ///
    /// # Errors
    /// If the offset file cannot be written.
    pub fn set(&self, name: &str, ahead_seconds: i64) -> Result<()> {
        use std::os::unix::fs::FileExt;
        // Write in place, because the servers have the file memory-mapped.
        let file = fs::OpenOptions::new().write(true).open(self.file(name))?;
        file.write_all_at(&ahead_seconds.to_ne_bytes(), 0)
            .with_context(|| format!("the clock of {name}"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.clock"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_jumps() {
        let directory = tempfile::tempdir().unwrap();
        let clocks = Clocks::build(directory.path()).unwrap();
        let seconds = || {
            let mut date = Command::new("date");
            clocks.attach("wall", date.arg("+%s")).unwrap();
            String::from_utf8(date.output().unwrap().stdout)
                .unwrap()
                .trim()
                .parse::<i64>()
                .unwrap()
        };

        let now = seconds();
        clocks.set("wall", 10_800).unwrap();
        assert!((10_800..14_400).contains(&(seconds() - now)));
    }
}
