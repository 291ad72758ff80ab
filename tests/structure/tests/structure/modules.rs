//! The top-level modules of every crate depend one way. Tests and comments do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use crate::workspace::Workspace;

/// The modules that each module uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

static PATH_TO_ANCESTOR: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b(crate::|(super::)+)").unwrap());
static TOKEN: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\w+|[{},*]").unwrap());
static IMPORT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"use (?:crate::|self::)?(\w+)::([^;]*);").unwrap());

/// Returns a file without its tests and comments.
pub fn production_code(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    lines
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Returns the first segment of each path at the start of `text`: `a` for `a::b`, or `a` and `d` for `{a::{b, c}, d}`.
fn first_segments(text: &str) -> Vec<&str> {
    let mut segments = Vec::new();
    let mut depth = 0;
    let mut previous = ",";

    for token in TOKEN.find_iter(text).map(|token| token.as_str()) {
        match token {
            "{" => depth += 1,
            "}" => depth -= 1,
            _ if depth <= 1 && matches!(previous, "{" | ",") => segments.push(token),
            _ => {}
        }

        if depth == 0 {
            break;
        }
        previous = token;
    }
    segments
}

/// Returns the names in the crate's root that `code` refers to, from a module `depth` levels below the root.
fn root_names(code: &str, depth: usize) -> impl Iterator<Item = &str> {
    let to_root = move |prefix: &str| prefix == "crate::" || prefix == "super::".repeat(depth);
    let prefixes = PATH_TO_ANCESTOR.find_iter(code).filter(move |prefix| to_root(prefix.as_str()));
    prefixes.flat_map(|prefix| first_segments(&code[prefix.end()..]))
}

/// Returns the names of the modules in a directory, without tests and crate roots.
pub fn modules_in(directory: &Path) -> Vec<String> {
    let files = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().file_name());
    let names = files.filter_map(|file| Some(file.to_str()?.strip_suffix(".rs")?.to_owned()));
    names
        .filter(|name| !name.ends_with("tests") && !["lib", "main"].contains(&name.as_str()))
        .collect()
}

/// Returns the names in the crate's root that a module and its submodules refer to.
fn names_used_by(module: &Path, depth: usize) -> Vec<String> {
    let code = production_code(&module.with_extension("rs"));
    let submodules = modules_in(module)
        .into_iter()
        .flat_map(|name| names_used_by(&module.join(name), depth + 1));
    root_names(&code, depth).map(str::to_owned).chain(submodules).collect()
}

fn module_graph(source: &Path) -> Graph {
    let modules = modules_in(source);
    let root = production_code(&source.join("lib.rs")) + &production_code(&source.join("main.rs"));

    // A name that the root imports counts for the module that defines it.
    let mut owners = BTreeMap::new();
    for (_, [module, names]) in IMPORT.captures_iter(&root).map(|captures| captures.extract()) {
        if modules.iter().any(|known| known == module) {
            owners.extend(TOKEN.find_iter(names).map(|name| (name.as_str(), module)));
        }
    }

    owners.extend(modules.iter().map(|module| (module.as_str(), module.as_str())));
    let used_by = |module: &String| {
        let names = names_used_by(&source.join(module), 1);
        let used = names.iter().filter_map(|name| owners.get(name.as_str()));
        used.filter(|used| **used != module).map(|used| (*used).to_owned()).collect()
    };
    modules.iter().map(|module| (module.clone(), used_by(module))).collect()
}

/// Removes every module that neither is in a cycle nor lies between two.
fn cycles(mut graph: Graph) -> Graph {
    loop {
        let used: BTreeSet<String> = graph.values().flatten().cloned().collect();
        let before = graph.len();
        graph.retain(|module, uses| used.contains(module) && !uses.is_empty());
        if graph.len() == before {
            return graph;
        }

        let left: BTreeSet<String> = graph.keys().cloned().collect();
        graph.values_mut().for_each(|uses| uses.retain(|module| left.contains(module)));
    }
}

#[test]
fn modules_depend_one_way_in_every_crate() {
    let workspace = Workspace::load();
    let graphs = workspace
        .packages
        .iter()
        .map(|package| (&package.name, module_graph(&package.directory().join("src"))));
    let cyclic: Vec<_> = graphs
        .map(|(name, graph)| (name, cycles(graph)))
        .filter(|(_, left)| !left.is_empty())
        .collect();
    assert!(cyclic.is_empty(), "these modules use each other: {cyclic:#?}");
}

#[test]
fn a_cycle_in_the_front_end_is_found() {
    let mut graph = module_graph(&Workspace::load().package("kuorum-apiserver").unwrap().directory().join("src"));
    graph.get_mut("routes").unwrap().insert("server".to_owned());
    let cycle = cycles(graph);
    assert!(cycle.contains_key("routes") && cycle.contains_key("server") && !cycle.contains_key("write"), "{cycle:?}");
}

#[test]
fn paths_to_the_root_are_recognized() {
    let code = "use crate::{a::{x, y}, b}; use super::sibling; use super::super::c::z; fn f() { crate::d::g(h, i) }";
    assert_eq!(root_names(code, 2).collect::<Vec<_>>(), ["a", "b", "c", "d"]);
}
