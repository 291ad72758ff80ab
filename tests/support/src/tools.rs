//! Locates what `deploy/scripts/setup test` installs outside the repository.

use std::env::var_os;
use std::path::PathBuf;

/// Returns the directory of the installed tools: `debian-kubectl/`, `venv/`.
pub fn directory() -> PathBuf {
    if let Some(tools) = var_os("KUORUM_TOOLS") {
        return tools.into();
    }
    let home = || PathBuf::from(var_os("HOME").unwrap_or_else(|| "/root".into()));
    var_os("CARGO_TARGET_DIR")
        .map_or_else(|| home().join(".cache/kuorum-target"), PathBuf::from)
        .join("tools")
}

/// Returns the directory of upstream's fixtures: an object of every kind with all fields set, as Go encodes it.
/// `KUORUM_GO_SAMPLES` names another such directory. If there is none, the test is reported as skipped.
pub fn upstream_fixtures() -> Option<PathBuf> {
    let installed = || directory().join("debian-k8s-api/usr/share/gocode/src/k8s.io/api/testdata/HEAD");
    let fixtures = var_os("KUORUM_GO_SAMPLES").map_or_else(installed, PathBuf::from);
    if !fixtures.is_dir() {
        println!("SKIPPED: the fixtures of Debian's golang-k8s-api-dev are not in {}", fixtures.display());
        return None;
    }
    Some(fixtures)
}
