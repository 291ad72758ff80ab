//! Which crates may depend on which.

use std::path::Path;

use crate::workspace::Workspace;

/// The top-level directories. A crate depends only on crates of its own directory and of those before it.
const LAYERS: [&str; 7] = ["proto", "raft", "storage", "apiserver", "deploy", "tests", "benches"];

/// Libraries that only the product's crates in one directory use. Tests may open a database to damage it.
const ENCAPSULATED: [(&str, &str); 2] = [("openraft", "raft"), ("rocksdb", "storage/engine")];

fn layer(directory: &Path) -> usize {
    let layer = LAYERS.iter().position(|layer| directory.starts_with(layer));
    layer.unwrap_or_else(|| panic!("{} is in no layer", directory.display()))
}

/// Whether a crate is for tests or benchmarks only.
pub fn is_test_code(directory: &Path) -> bool {
    directory.starts_with("tests") || directory.starts_with("benches") || directory.ends_with("testing")
}

/// Returns the dependencies of the product's crates for which `forbidden` holds, given both directories.
fn violations(forbidden: impl Fn(&Path, &Path) -> bool) -> Vec<String> {
    let workspace = Workspace::load();
    let mut violations = Vec::new();
    for package in &workspace.packages {
        let from = workspace.directory(package);
        let used = package.dependencies().filter_map(|name| workspace.package(name));
        let used = used.map(|dependency| workspace.directory(dependency));
        let wrong = used.filter(|to| !is_test_code(from) && forbidden(from, to));
        violations.extend(wrong.map(|to| format!("{} -> {}", from.display(), to.display())));
    }
    violations
}

#[test]
fn crates_depend_on_lower_layers_only() {
    assert_eq!(violations(|from, to| layer(to) > layer(from)), [""; 0]);
    assert!(violations(|from, to| layer(to) < layer(from)).contains(&"storage -> raft".to_owned()));
}

#[test]
fn test_code_is_not_compiled_into_the_product() {
    assert_eq!(violations(|_, to| is_test_code(to)), [""; 0]);
}

#[test]
fn front_ends_reach_the_store_through_grpc_only() {
    let links_the_store =
        |from: &Path, to: &Path| from.starts_with("apiserver") && ["storage", "raft"].map(Path::new).contains(&to);
    assert_eq!(violations(links_the_store), [""; 0]);
}

#[test]
fn openraft_and_rocksdb_stay_in_their_directories() {
    let workspace = Workspace::load();
    for (library, directory) in ENCAPSULATED {
        let users = workspace
            .packages
            .iter()
            .filter(|package| package.dependencies().any(|name| name == library));
        let users: Vec<&Path> = users
            .map(|package| workspace.directory(package))
            .filter(|user| !is_test_code(user))
            .collect();
        assert!(!users.is_empty() && users.iter().all(|user| user.starts_with(directory)), "{library}: {users:?}");
    }
}
