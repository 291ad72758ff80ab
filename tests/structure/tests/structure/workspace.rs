//! The workspace's crates, as `cargo metadata` describes them.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

#[derive(Deserialize)]
pub struct Workspace {
    pub packages: Vec<Package>,
    workspace_root: PathBuf,
}

#[derive(Deserialize)]
pub struct Package {
    pub name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// `dev` or `build`, and absent for a normal dependency.
    kind: Option<String>,
}

impl Workspace {
    pub fn load() -> Self {
        let arguments = ["metadata", "--format-version=1", "--no-deps", "--offline"];
        let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    pub fn package(&self, name: &str) -> Option<&Package> {
        self.packages.iter().find(|package| package.name == name)
    }

    /// Returns a crate's directory, relative to the workspace.
    pub fn directory<'a>(&self, package: &'a Package) -> &'a Path {
        package.directory().strip_prefix(&self.workspace_root).unwrap()
    }
}

impl Package {
    pub fn directory(&self) -> &Path {
        self.manifest_path.parent().unwrap()
    }

    /// Returns the names of the direct dependencies, without those of tests.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        let compiled_in = self
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind.as_deref() != Some("dev"));
        compiled_in.map(|dependency| dependency.name.as_str())
    }
}
