//! Warnings about volumes: plugins that are gone, and files that would be written over one another.

use std::collections::HashMap;

use kuorum_schema::messages::abbreviate;
use serde_json::Value;

use super::WARNINGS_MAX;
use crate::path::Path;
use crate::value::{get, items, text};

/// Sources of old, their names in warnings, and what became of them.
const GONE: [(&str, &str, &str); 10] = [
    ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("ephemeral", "", ""),
    ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// A file on a volume, and what puts it there where there are several such things.
struct File<'a> {
    path: &'a str,
    source: String,
}

/// The files of one volume as a directory tree, in which the files above and below a path are found without a scan.
struct Tree<'a> {
    /// The volume, as warnings name it.
    place: String,
    files: Vec<File<'a>>,
    nodes: Vec<Node>,
    /// Indexes into `nodes`, by the parent's index and a name.
    children: HashMap<(Option<usize>, &'a str), usize>,
}

/// Indexes into [`Tree::files`].
#[derive(Default)]
struct Node {
    here: Vec<usize>,
    below: Vec<usize>,
}

impl<'a> Tree<'a> {
    fn new(place: String) -> Self {
        Tree { place, files: Vec::new(), nodes: Vec::new(), children: HashMap::new() }
    }

    /// Adds a file, and warns about each earlier one that has the same path, contains it or is contained in it.
    fn add(&mut self, file: File<'a>, warnings: &mut Vec<String>) {
        let path = file.path.trim_end_matches('/');
        if path.is_empty() || warnings.len() >= WARNINGS_MAX {
            return;
        }
        let (mut overlapping, mut parent) = (Vec::new(), None);
        let mut names = path.split('/').peekable();
        while let Some(name) = names.next() {
            let at = *self.children.entry((parent, name)).or_insert_with(|| {
                self.nodes.push(Node::default());
                self.nodes.len() - 1
            });
            let node = &mut self.nodes[at];
            overlapping.extend_from_slice(&node.here);
            if names.peek().is_some() {
                node.below.push(self.files.len());
            } else {
                overlapping.extend_from_slice(&node.below);
                node.here.push(self.files.len());
            }
            parent = Some(at);
        }
        overlapping.sort_unstable();
        let file = File { path, ..file };
        for other in overlapping {
            warnings.push(format!(
                "{}: overlapping paths: {} with {}",
                self.place,
                file.shown(),
                self.files[other].shown()
            ));
        }
        self.files.push(file);
    }
}

impl File<'_> {
    fn shown(&self) -> String {
        match self.source.as_str() {
            "" => format!("{:?}", abbreviate(self.path)),
            source => format!("{:?} ({source})", abbreviate(self.path)),
        }
    }
}

pub fn warnings(volumes: &[Value], path: &Path, warnings: &mut Vec<String>) {
    for (i, volume) in volumes.iter().enumerate() {
        let at = path.index(i);
        for (source, shown, message) in GONE {
            let found = get(volume, source);
            if found.is_null() {
                continue;
            }
            if source == "ephemeral" {
                let spec = at.child("ephemeral.volumeClaimTemplate.spec");
                crate::builtin::core_v1::persistent_volume_claim::spec_warnings(
                    get(found, "volumeClaimTemplate.spec"),
                    &spec,
                    warnings,
                );
            } else {
                warnings.push(format!("{}: {message}", at.child(shown)));
            }
        }
    }
    for volume in volumes {
        overlaps(volume, warnings);
    }
}

/// Files of a volume that are the same, or one of which is where another one's directory should be.
fn overlaps(volume: &Value, warnings: &mut Vec<String>) {
    let name = abbreviate(text(volume, "name"));
    for (source, named) in [("configMap", "name"), ("secret", "secretName"), ("downwardAPI", "")] {
        let found = get(volume, source);
        let what = match source {
            "configMap" => format!("ConfigMap {:?}", abbreviate(text(found, named))),
            "secret" => format!("Secret {:?}", abbreviate(text(found, named))),
            _ => "DownwardAPI".to_owned(),
        };
        let mut tree = Tree::new(format!("volume {name:?} ({what})"));
        for item in items(found, "items") {
            tree.add(File { path: text(item, "path"), source: String::new() }, warnings);
        }
    }
    let mut tree = Tree::new(format!("volume {name:?} (Projected)"));
    for source in items(volume, "projected.sources") {
        if source.as_object().is_none_or(|source| source.values().all(Value::is_null)) {
            warnings.push(format!("{} has no sources provided", tree.place));
            continue;
        }
        projected(source).into_iter().for_each(|file| tree.add(file, warnings));
    }
}

/// The files of one projection.
fn projected(source: &Value) -> Vec<File<'_>> {
    let listed = |kind: &str, what: String| {
        items(get(source, kind), "items")
            .iter()
            .map(|item| File { path: text(item, "path"), source: what.clone() })
            .collect()
    };
    let token = get(source, "serviceAccountToken");
    if get(source, "configMap.items").is_array() {
        listed("configMap", format!("ConfigMap {:?}", abbreviate(text(source, "configMap.name"))))
    } else if get(source, "secret.items").is_array() {
        listed("secret", format!("Secret {:?}", abbreviate(text(source, "secret.name"))))
    } else if get(source, "downwardAPI.items").is_array() {
        listed("downwardAPI", "DownwardAPI".to_owned())
    } else if token.is_object() {
        vec![File { path: text(token, "path"), source: "ServiceAccountToken".to_owned() }]
    } else {
        Vec::new()
    }
}
