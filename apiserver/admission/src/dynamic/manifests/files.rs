//! Reads the files of a manifest directory, and splits them into documents.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use aws_lc_rs::digest::{Context, SHA256};
use kuorum_platform::reloading::{Contents, ReadError, WatchedFiles};
use kuorum_schema::{Value, text, yaml};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// The manifest files of a directory with their contents, sorted by name. Upstream: `LoadFiles`.
pub struct Files(pub Vec<(PathBuf, Vec<u8>)>);

impl Files {
    pub fn watch(directory: &Path) -> WatchedFiles {
        WatchedFiles::directory("admission manifest set", directory, &EXTENSIONS)
    }

    pub fn from_contents(contents: &Contents) -> Result<Self, ReadError> {
        let files = contents.all()?.clone().into_iter();
        Ok(Files(files.filter(|(_, content)| !content.is_empty()).collect()))
    }

    /// Returns the hash that kube-apiserver reports for the same files.
    pub fn hash(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }

        let mut hash = Context::new(&SHA256);
        for (_, data) in &self.0 {
            hash.update(data);
            hash.update(&[0]);
        }

        hash.finish()
            .as_ref()
            .iter()
            .fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
    }
}

/// Parses the documents of a YAML or JSON file, without the empty ones. Duplicate keys are errors.
pub fn documents(contents: &[u8]) -> anyhow::Result<Vec<Value>> {
    let text = text::decode(contents)?;
    let parse = |text: &str| {
        let document = yaml::to_json(text.as_bytes())?;
        document.strict_error().map_or(Ok(document.value), |error| Err(anyhow!(error)))
    };
    yaml::split_documents(&text)
        .into_iter()
        .map(parse)
        .filter(|document| !matches!(document, Ok(Value::Null)))
        .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn every_document_of_a_file_is_read() {
        let text = "# head\n---\na: 1\n--- # note\r\n# nothing\n--- {b: 2}\n---\nc: |\n  ---\n---";
        assert_eq!(documents(text.as_bytes()).unwrap(), [json!({"a": 1}), json!({"b": 2}), json!({"c": "---\n"})]);
        assert!(
            documents(b"a: 1\n---\nb: 1\nb: 2\n")
                .unwrap_err()
                .to_string()
                .contains("already set")
        );
    }

    #[test]
    fn only_manifest_files_are_read_and_hashed() {
        let directory = tempfile::tempdir().unwrap();
        let hash = || Files::from_contents(&Files::watch(directory.path()).contents()).unwrap().hash();
        assert_eq!(hash(), "");

        std::fs::create_dir(directory.path().join("nested.yaml")).unwrap();
        for (name, text) in [("b.JSON", "b"), ("a.yml", "a"), ("empty.yaml", ""), ("c.yaml.bak", "c")] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        // printf 'a\0b\0' | sha256sum
        assert_eq!(hash(), "sha256:8fb20ef63ced4145fc2e983ffe597d1dcff39154c3bf21f0fa9dde6a0c50fdc9");
    }
}
