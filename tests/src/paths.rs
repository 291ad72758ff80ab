//! Locates the binary under test, the repository, and the clients that `deploy/scripts/setup test` installs.

use std::path::{Path, PathBuf};

pub use kuorum_test_support::tools::directory as tools;

/// The repository's root.
pub fn repository() -> PathBuf {
    // The manifest directory, tests/, is one level below the root.
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap_or(Path::new("."))
        .to_path_buf()
}

/// Returns the binary under test: `KUORUM_BIN`, or the one built next to the tests.
///
/// # Panics
/// If the binary does not exist.
pub fn kuorum() -> PathBuf {
    let path = std::env::var_os("KUORUM_BIN").map(PathBuf::from).unwrap_or_else(|| {
        let tests = std::env::current_exe().expect("the path of this test");
        // Beside a program, or above a test in release/build/<package>/<hash>/out.
        let mut candidates = tests.ancestors().skip(1).take(5).map(|directory| directory.join("kuorum"));
        candidates.find(|path| path.is_file()).unwrap_or_else(|| "kuorum".into())
    });
    assert!(path.is_file(), "{} not found; run make build", path.display());
    path
}

/// Returns the Python interpreter that has the packages in `tests/requirements.txt`.
///
/// # Panics
/// If `deploy/scripts/setup test` has not been run.
pub fn python() -> PathBuf {
    let path = tools().join("venv/bin/python");
    assert!(path.exists(), "{} not found; run deploy/scripts/setup test", path.display());
    path
}
