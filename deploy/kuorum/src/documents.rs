//! Reads YAML files in the formats of other programs: kubeconfigs, and etcd's configuration file.

use std::path::Path;

use anyhow::{Context, Result, bail};
use kuorum_schema::{Value, yaml};

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;
const NOT_YAML: &str = "it is not YAML";

/// Parses a kubeconfig. Duplicate keys and further documents are errors, because a command would overlook their
/// certificates, and drop them when it writes the file.
pub fn parse_kubeconfig(text: &[u8]) -> Result<Value> {
    let mut documents = yaml::documents(text).into_iter();
    let Some(document) = documents.next().transpose().context(NOT_YAML)? else {
        return Ok(Value::Null);
    };

    if let Some(error) = document.strict_error() {
        bail!("{error}");
    }
    if let Some(further) = documents.next().transpose().context(NOT_YAML)? {
        bail!("line {}: a further YAML document begins here, which kubectl ignores: merge them", further.line);
    }
    Ok(document.value)
}

pub fn read_bounded(path: &Path) -> Result<Vec<u8>> {
    let size = std::fs::metadata(path)
        .with_context(|| format!("read {}", path.display()))?
        .len();
    if size > FILE_BYTES_MAX {
        bail!("{} has {size} bytes, more than {FILE_BYTES_MAX}", path.display());
    }
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubeconfig_has_one_document() {
        assert_eq!(parse_kubeconfig(b"---\nkind: Config\n---\n").unwrap()["kind"], "Config");

        let error = parse_kubeconfig(b"users: []\n---\nusers: []").unwrap_err();
        assert!(error.to_string().starts_with("line 2: a further YAML document"), "{error}");
    }
}
