//! The flags that choose a cluster's API, and the merging of kubeconfig files. Upstream: `ClientConfigLoadingRules`.

use std::io::ErrorKind;
use std::path::{self, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::Args;
use kuorum_outbound::Kubeconfig;
use kuorum_platform::files::parent_of;
use kuorum_schema::{Value, configuration, json};

/// The server and the credentials for the API.
#[derive(Clone, Debug, Default, Args)]
pub struct KubeconfigArgs {
    /// Credentials for the API. Defaults to the files that $KUBECONFIG lists, merged as by kubectl, or ~/.kube/config
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig to use. Defaults to its current context
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl KubeconfigArgs {
    /// Returns the cluster and the user of the chosen context.
    pub(crate) fn load(&self) -> Result<Kubeconfig> {
        let mut paths = self.named_paths();
        if paths.is_empty() {
            let home = env::home_dir().context("there is no home directory")?;
            paths.push(home.join(".kube/config"));
        }
        Files::read(&paths)?.select(self.context.as_deref())
    }

    /// Returns the file that has the chosen cluster, if the flag or the variable names it.
    pub(crate) fn named_file(&self) -> Option<PathBuf> {
        let mut paths = self.named_paths();
        if paths.len() <= 1 {
            return paths.pop();
        }

        // A command that needs the API reports these errors when it loads the files.
        let files = Files::read(&paths).ok()?;
        let context = files.context(self.context.as_deref()).ok()?;
        Some(files.cluster(&context).ok()?.file.path.clone())
    }

    /// Uses `path` unless the flag or the variable names a file.
    pub(crate) fn or_file(mut self, path: Option<PathBuf>) -> Self {
        if self.named_paths().is_empty() {
            self.kubeconfig = path;
        }
        self
    }

    fn named_paths(&self) -> Vec<PathBuf> {
        if let Some(path) = &self.kubeconfig {
            return vec![path.clone()];
        }
        let listed = env::var_os("KUBECONFIG").unwrap_or_default();
        env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty()).collect()
    }
}

struct File {
    path: PathBuf,
    document: Value,
}

/// The first of these files that has a name, or a current context, defines it.
struct Files(Vec<File>);

/// A context, cluster or user.
struct Definition<'a> {
    file: &'a File,
    /// The file's entries of that name, of which the parser rejects a second one.
    entries: Value,
}

impl Files {
    /// Skips the files that do not exist, unless none does.
    fn read(paths: &[PathBuf]) -> Result<Self> {
        let mut files = Vec::new();
        for path in paths {
            let text = match fs::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound && paths.len() > 1 => continue,
                result => result.with_context(|| format!("cannot read {}", path.display()))?,
            };
            let parsed = configuration::File::parse(&text).with_context(|| format!("kubeconfig {}", path.display()))?;
            files.push(File { path: path.clone(), document: parsed.value });
        }

        ensure!(!files.is_empty(), "none of the files in KUBECONFIG exists");
        Ok(Self(files))
    }

    fn select(&self, context: Option<&str>) -> Result<Kubeconfig> {
        let context = self.context(context)?;
        let mut cluster = self.cluster(&context)?;
        let user = self.find("users", context.reference("user"));

        // A path is relative to the file that has it, and the parser takes only one directory, which is the user's.
        let ca = cluster.entries[0]["cluster"]["certificate-authority"].as_str();
        if let Some(ca) = ca.filter(|ca| !ca.is_empty()) {
            let ca = path::absolute(parent_of(&cluster.file.path).join(ca))?;
            let ca = ca.to_str().with_context(|| format!("{} is not UTF-8", ca.display()))?;
            cluster.entries[0]["cluster"]["certificate-authority"] = ca.into();
        }
        let directory = parent_of(&user.as_ref().unwrap_or(&cluster).file.path);

        let name = context.entries[0]["name"].clone();
        let merged = json!({
            "apiVersion": context.file.document["apiVersion"],
            "kind": context.file.document["kind"],
            "current-context": name,
            "contexts": context.entries,
            "clusters": cluster.entries,
            "users": user.map(|user| user.entries).unwrap_or_default(),
        });
        Kubeconfig::parse(merged.to_string().as_bytes(), &directory).with_context(|| self.describe())
    }

    fn context(&self, chosen: Option<&str>) -> Result<Definition<'_>> {
        let current = self.0.iter().filter_map(|file| file.document["current-context"].as_str());
        let name = chosen.into_iter().chain(current).find(|name| !name.is_empty());
        let name = name.with_context(|| format!("{} has no current context: give --context", self.describe()))?;
        self.find("contexts", name)
            .with_context(|| format!("{} has no context {name:?}", self.describe()))
    }

    fn cluster(&self, context: &Definition<'_>) -> Result<Definition<'_>> {
        let name = context.reference("cluster");
        self.find("clusters", name)
            .with_context(|| format!("{} has no cluster {name:?}", self.describe()))
    }

    fn find(&self, list: &str, name: &str) -> Option<Definition<'_>> {
        self.0.iter().find_map(|file| {
            let all = file.document[list].as_array()?;
            let named: Vec<Value> = all.iter().filter(|entry| entry["name"] == name).cloned().collect();
            (!named.is_empty()).then(|| Definition { file, entries: named.into_iter().collect() })
        })
    }

    fn describe(&self) -> String {
        let paths = Vec::from_iter(self.0.iter().map(|file| file.path.display().to_string()));
        format!("kubeconfig {}", paths.join(":"))
    }
}

impl Definition<'_> {
    /// Returns the name of a context's `cluster` or `user`.
    fn reference(&self, field: &str) -> &str {
        self.entries[0]["context"][field].as_str().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kuorum_outbound::Pem;

    use super::*;

    const FIRST: &str = "
contexts: [{name: a, context: {cluster: a, user: a}}, {name: broken, context: {cluster: absent}}]
clusters: [{name: a, cluster: {server: 'https://first', certificate-authority: ca.crt}}]";
    const SECOND: &str = "
current-context: a
contexts: [{name: a, context: {cluster: b}}, {name: b, context: {cluster: b}}]
clusters: [{name: a, cluster: {server: 'https://hidden'}}, {name: b, cluster: {server: 'https://second'}}]
users: [{name: a, user: {client-certificate: a.crt, client-key: a.key}}]";

    /// Writes each text into a directory of its own.
    fn write<const N: usize>(root: &Path, texts: [&str; N]) -> [PathBuf; N] {
        std::array::from_fn(|index| {
            let path = root.join(format!("{index}/config"));
            fs::create_dir(parent_of(&path)).unwrap();
            fs::write(&path, texts[index]).unwrap();
            path
        })
    }

    #[test]
    fn the_first_file_with_a_name_defines_it_and_its_relative_paths() {
        let root = tempfile::tempdir().unwrap();
        let [empty, first, second, third] = write(root.path(), ["", FIRST, SECOND, "current-context: b"]);
        let files = Files::read(&[root.path().join("absent"), empty, first.clone(), second.clone(), third]).unwrap();

        let current = files.select(None).unwrap();
        assert_eq!(current.server, "https://first");
        assert_eq!(current.certificate_authority, Some(Pem::File(first.with_file_name("ca.crt"))));
        assert_eq!(current.client_certificate.unwrap().key, Pem::File(second.with_file_name("a.key")));
        assert_eq!(files.select(Some("b")).unwrap().server, "https://second");
    }

    #[test]
    fn errors_name_what_is_missing() {
        let root = tempfile::tempdir().unwrap();
        let twice = FIRST.replace("clusters: [", "clusters: [{name: a, cluster: {server: b}}, ");
        let [first, twice, invalid] = write(root.path(), [FIRST, &twice, "a: ["]);
        let absent = root.path().join("absent");
        for (paths, context, expected) in [
            (vec![first.clone()], None, "has no current context: give --context"),
            (vec![first.clone()], Some("b"), "has no context \"b\""),
            (vec![first.clone()], Some("broken"), "has no cluster \"absent\""),
            (vec![twice], Some("a"), "has the name \"a\" twice"),
            (vec![first, invalid], Some("a"), "2/config: "),
            (vec![absent.clone()], None, "cannot read"),
            (vec![absent.clone(), absent], None, "none of the files in KUBECONFIG exists"),
        ] {
            let error = Files::read(&paths).and_then(|files| files.select(context)).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }
}
