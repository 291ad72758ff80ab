//! The modules of the front-end depend one way, in the order of the groups in `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use regex::Regex;

/// The code of a module and of all below it, without comments.
fn code(path: &Path) -> String {
    let own = fs::read_to_string(path.with_extension("rs")).unwrap_or_default();
    let own: String = own.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    fs::read_dir(path).into_iter().flatten().fold(own, |all, entry| all + &code(&entry.unwrap().path()))
}

fn used_modules(code: &str) -> BTreeSet<String> {
    let paths = Regex::new(r"\bcrate::(\w+|\{[^}]*)").unwrap();
    let lists = paths.captures_iter(code).map(|found| found.get(1).unwrap().as_str().trim_start_matches('{'));
    let names = lists.flat_map(|list| list.split(',')).filter_map(|path| path.trim().split("::").next());
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[test]
fn modules_depend_one_way() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut placed = BTreeSet::new();
    for group in lib.split("\n\n") {
        let modules = group.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
        let mut open: BTreeMap<_, _> = modules.map(|name| (name, used_modules(&code(&source.join(name))))).collect();
        while !open.is_empty() {
            for (name, used) in &mut open {
                used.retain(|other| other != name && !placed.contains(other.as_str()));
            }
            let next = open.iter().find(|(_, used)| used.is_empty()).map(|(name, _)| *name);
            let next = next.unwrap_or_else(|| panic!("these modules use each other, or a later group: {open:?}"));
            open.remove(next);
            placed.insert(next);
        }
    }
    assert!(
        placed.contains("server") && used_modules(&code(&source.join("server"))).contains("routes"),
        "the sources were read"
    );
}
