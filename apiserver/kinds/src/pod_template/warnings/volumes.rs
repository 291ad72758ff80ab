//! Warnings about removed volume plugins and overlapping file paths.

use std::collections::HashMap;

use kuorum_schema::Value;
use kuorum_schema::messages::abbreviate;

use super::WARNINGS_MAX;
use crate::path::Path;
use crate::value::{get, items, text};

/// Deprecated sources, their names in warnings, and the warning texts.
const DEPRECATED_SOURCES: [(&str, &str, &str); 10] = [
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

/// A file in a volume, with its source if the volume has several.
struct File<'a> {
    path: &'a str,
    source: String,
}

/// The files of one volume as a directory tree, so that a path's ancestors and descendants are found without a scan.
struct FileTree<'a> {
    /// The volume's description in warnings.
    volume_label: String,
    files: Vec<File<'a>>,
    nodes: Vec<TreeNode>,
    /// Indexes into `nodes`, by the parent's index and a name.
    children: HashMap<(Option<usize>, &'a str), usize>,
}

/// Indexes into [`FileTree::files`].
#[derive(Default)]
struct TreeNode {
    files_here: Vec<usize>,
    files_below: Vec<usize>,
}

impl<'a> FileTree<'a> {
    fn new(volume_label: String) -> Self {
        FileTree { volume_label, files: Vec::new(), nodes: Vec::new(), children: HashMap::new() }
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
            let node_index = *self.children.entry((parent, name)).or_insert_with(|| {
                self.nodes.push(TreeNode::default());
                self.nodes.len() - 1
            });
            let node = &mut self.nodes[node_index];
            overlapping.extend_from_slice(&node.files_here);
            if names.peek().is_some() {
                node.files_below.push(self.files.len());
            } else {
                overlapping.extend_from_slice(&node.files_below);
                node.files_here.push(self.files.len());
            }
            parent = Some(node_index);
        }
        overlapping.sort_unstable();
        let file = File { path, ..file };
        for other in overlapping {
            warnings.push(format!(
                "{}: overlapping paths: {} with {}",
                self.volume_label,
                file.describe(),
                self.files[other].describe()
            ));
        }
        self.files.push(file);
    }
}

impl File<'_> {
    fn describe(&self) -> String {
        match self.source.as_str() {
            "" => format!("{:?}", abbreviate(self.path)),
            source => format!("{:?} ({source})", abbreviate(self.path)),
        }
    }
}

pub fn warnings(volumes: &[Value], path: &Path, warnings: &mut Vec<String>) {
    for (i, volume) in volumes.iter().enumerate() {
        let field_path = path.index(i);
        for (source, path_name, message) in DEPRECATED_SOURCES {
            let volume_source = get(volume, source);
            if volume_source.is_null() {
                continue;
            }
            if source == "ephemeral" {
                let spec = field_path.child("ephemeral.volumeClaimTemplate.spec");
                crate::builtin::core_v1::persistent_volume_claim::spec_warnings(
                    get(volume_source, "volumeClaimTemplate.spec"),
                    &spec,
                    warnings,
                );
            } else {
                warnings.push(format!("{}: {message}", field_path.child(path_name)));
            }
        }
    }
    for volume in volumes {
        warn_overlapping_paths(volume, warnings);
    }
}

/// Warns about files with the same path, or whose path is another file's directory. Upstream:
/// `warningsForOverlappingVirtualPaths`.
fn warn_overlapping_paths(volume: &Value, warnings: &mut Vec<String>) {
    let name = abbreviate(text(volume, "name"));
    for (source, named) in [("configMap", "name"), ("secret", "secretName"), ("downwardAPI", "")] {
        let volume_source = get(volume, source);
        let origin = match source {
            "configMap" => format!("ConfigMap {:?}", abbreviate(text(volume_source, named))),
            "secret" => format!("Secret {:?}", abbreviate(text(volume_source, named))),
            _ => "DownwardAPI".to_owned(),
        };
        let mut tree = FileTree::new(format!("volume {name:?} ({origin})"));
        for item in items(volume_source, "items") {
            tree.add(File { path: text(item, "path"), source: String::new() }, warnings);
        }
    }
    let mut tree = FileTree::new(format!("volume {name:?} (Projected)"));
    for source in items(volume, "projected.sources") {
        if source.as_object().is_none_or(|source| source.values().all(Value::is_null)) {
            warnings.push(format!("{} has no sources provided", tree.volume_label));
            continue;
        }
        projected_files(source).into_iter().for_each(|file| tree.add(file, warnings));
    }
}

/// The files of one projection.
fn projected_files(source: &Value) -> Vec<File<'_>> {
    let listed = |kind: &str, origin: String| {
        items(get(source, kind), "items")
            .iter()
            .map(|item| File { path: text(item, "path"), source: origin.clone() })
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
