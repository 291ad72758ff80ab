//! Only `kuorum-platform` depends on the operating system. `make check-macos` finds more calls than this search, but it
//! needs another standard library, and a compiler does not notice a path in `/proc`.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use crate::crates::is_test_code;
use crate::modules::{modules_in, production_code};
use crate::workspace::{Package, Workspace};

const PLATFORM: &str = "kuorum-platform";

static NOT_PORTABLE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x-u)
        "/(proc|sys|dev/shm)[/"]
        | \b(target_os|link_section|os::linux|libc|rustix|procfs)\b
        | \b(prctl|(posix_)?fallocate|posix_fadvise|renameat2|epoll|eventfd|inotify|memfd|sched|O_DIRECT|O_TMPFILE)\b
        | (from|as)_abstract_name | set_reuse_?port | tcp_(cork|quickack|user_timeout) | TCP_INFO"#;
    Regex::new(pattern).unwrap()
});

/// Returns the files of the modules in a directory, and those of their submodules.
fn module_files(directory: &Path) -> Vec<PathBuf> {
    let modules = modules_in(directory).into_iter().map(|name| directory.join(name));
    modules
        .flat_map(|module| module_files(&module).into_iter().chain([module.with_extension("rs")]))
        .collect()
}

/// Returns each match of [`NOT_PORTABLE`] in a crate, as `file: text`.
fn findings(package: &Package) -> Vec<String> {
    let source = package.directory().join("src");
    let mut findings = Vec::new();
    for file in module_files(&source)
        .into_iter()
        .chain(["lib.rs", "main.rs"].map(|root| source.join(root)))
    {
        let code = production_code(&file);
        findings.extend(
            NOT_PORTABLE
                .find_iter(&code)
                .map(|found| format!("{}: {}", file.display(), found.as_str())),
        );
    }
    findings
}

#[test]
fn linux_only_calls_stay_in_the_platform_crate() {
    let workspace = Workspace::load();
    let product = workspace
        .packages
        .iter()
        .filter(|package| !is_test_code(workspace.directory(package)));
    let found: Vec<_> = product.filter(|package| package.name != PLATFORM).flat_map(findings).collect();
    assert!(found.is_empty(), "move these to {PLATFORM}: {found:#?}");
}

#[test]
fn the_calls_in_the_platform_crate_are_found() {
    let found = findings(Workspace::load().package(PLATFORM).unwrap());
    for expected in ["lib.rs: target_os", "linux.rs: fallocate", "cgroup.rs: \"/proc/"] {
        assert!(found.iter().any(|finding| finding.ends_with(expected)), "{expected}: {found:#?}");
    }
}
