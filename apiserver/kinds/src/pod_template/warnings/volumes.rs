//! Warnings about removed volume plugins and overlapping file paths.

use std::collections::HashMap;
use std::iter::once;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{DownwardAPIVolumeFile, KeyToPath, Volume, VolumeProjection};
use kuorum_schema::messages::abbreviate;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::Name;

use super::WARNINGS_MAX;
use crate::path::Path;
use crate::pod_template::claim_spec;

/// Deprecated sources, their names in warnings, and the warning texts.
const DEPRECATED_SOURCES: [(Name, &str, &str); 9] = [
    (Volume::PHOTON_PERSISTENT_DISK, "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    (Volume::GIT_REPO, "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    (Volume::SCALE_IO, "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    (Volume::FLOCKER, "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    (Volume::STORAGEOS, "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    (Volume::QUOBYTE, "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    (Volume::GLUSTERFS, "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    (Volume::CEPHFS, "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    (Volume::RBD, "rbd", "deprecated in v1.28, non-functional in v1.31+"),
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
        FileTree {
            volume_label,
            files: Vec::new(),
            nodes: Vec::new(),
            children: HashMap::new(),
        }
    }

    /// Adds a file, and warns about each earlier one that has the same path, contains it or is contained in it.
    fn add(&mut self, file: File<'a>, warnings: &mut Vec<String>) {
        let path = file.path.trim_end_matches('/');
        if path.is_empty() || warnings.len() >= WARNINGS_MAX {
            return;
        }

        let mut overlapping = Vec::new();
        let mut parent = None;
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
            "" => quoted(self.path).to_string(),
            source => format!("{} ({source})", quoted(self.path)),
        }
    }
}

pub fn warnings(volumes: Items<&Volume>, path: &Path, warnings: &mut Vec<String>) {
    for (i, volume) in volumes.iter().enumerate() {
        let field_path = path.index(i);
        for (source, path_name, message) in DEPRECATED_SOURCES {
            if !volume[source].is_null() {
                warnings.push(format!("{}: {message}", field_path.child(path_name)));
            }
        }

        if let Some(ephemeral) = volume.ephemeral().present() {
            let spec = field_path.child("ephemeral.volumeClaimTemplate.spec");
            claim_spec::warnings(ephemeral.volume_claim_template().spec(), &spec, warnings);
        }
    }

    for volume in volumes {
        warn_overlapping_paths(volume, warnings);
    }
}

/// Warns about files with the same path, or whose path is another file's directory. Upstream:
/// `warningsForOverlappingVirtualPaths`.
fn warn_overlapping_paths<'a>(volume: &'a Volume, warnings: &mut Vec<String>) {
    let name = quoted(volume.name());
    let mut warn = |origin: String, paths: &mut dyn Iterator<Item = &'a str>| {
        let mut tree = FileTree::new(format!("volume {name} ({origin})"));
        paths.for_each(|path| tree.add(File { path, source: String::new() }, warnings));
    };

    // A single file overlaps with nothing, and most volumes list none.
    let config_map = volume.config_map();
    let secret = volume.secret();
    let downward = volume.downward_api();
    if config_map.items().len() > 1 {
        warn(format!("ConfigMap {}", quoted(config_map.name())), &mut config_map.items().iter().map(KeyToPath::path));
    }

    if secret.items().len() > 1 {
        warn(format!("Secret {}", quoted(secret.secret_name())), &mut secret.items().iter().map(KeyToPath::path));
    }
    if downward.items().len() > 1 {
        warn("DownwardAPI".to_owned(), &mut downward.items().iter().map(DownwardAPIVolumeFile::path));
    }
    if volume.projected().sources().is_empty() {
        return;
    }

    let mut tree = FileTree::new(format!("volume {name} (Projected)"));
    for source in volume.projected().sources() {
        if source.as_object().is_none_or(|source| source.values().all(Value::is_null)) {
            warnings.push(format!("{} has no sources provided", tree.volume_label));
            continue;
        }
        projected_files(source).into_iter().for_each(|file| tree.add(file, warnings));
    }
}

/// The files of one projection.
fn projected_files<'a>(source: &'a VolumeProjection) -> Vec<File<'a>> {
    let listed = |paths: &mut dyn Iterator<Item = &'a str>, origin: &str| {
        paths.map(|path| File { path, source: origin.to_owned() }).collect()
    };

    let config_map = source.config_map();
    let secret = source.secret();
    let downward = source.downward_api();

    if config_map.items().raw().is_array() {
        listed(&mut config_map.items().iter().map(KeyToPath::path), &format!("ConfigMap {}", quoted(config_map.name())))
    } else if secret.items().raw().is_array() {
        listed(&mut secret.items().iter().map(KeyToPath::path), &format!("Secret {}", quoted(secret.name())))
    } else if downward.items().raw().is_array() {
        listed(&mut downward.items().iter().map(DownwardAPIVolumeFile::path), "DownwardAPI")
    } else if let Some(token) = source.service_account_token().present() {
        listed(&mut once(token.path()), "ServiceAccountToken")
    } else if let Some(bundle) = source.cluster_trust_bundle().present() {
        let name = bundle.name().or(bundle.signer_name()).unwrap_or_default();
        listed(&mut once(bundle.path()), &format!("ClusterTrustBundle {}", quoted(name)))
    } else {
        let certificate = source.pod_certificate();
        let files = [
            (certificate.certificate_chain_path(), "PodCertificate chain"),
            (certificate.key_path(), "PodCertificate key"),
            (certificate.credential_bundle_path(), "PodCertificate credential bundle"),
        ];
        let given = files.into_iter().filter(|(path, _)| !path.is_empty());
        given.map(|(path, origin)| File { path, source: origin.to_owned() }).collect()
    }
}

fn quoted(text: &str) -> String {
    quote(&abbreviate(text))
}
