//! Loads plugin configuration from the `AdmissionConfiguration` in `--admission-control-config-file`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use kuorum_apiserver_options::{Config, ConfigError};
use kuorum_schema::Value;
use kuorum_schema::configuration::{self, StrictError};
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub(crate) const FLAG: &str = "admission-control-config-file";
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];
/// Plugins that support the legacy format, in which the whole file is their configuration, and that format's top-level
/// key.
const LEGACY_FORMATS: [(&str, &str); 2] =
    [("ImagePolicyWebhook", "imagePolicy"), ("PodNodeSelector", "podNodeSelectorPluginConfig")];

/// Plugin configuration by plugin name.
#[derive(Debug, Default)]
pub struct PluginSettings(BTreeMap<String, Value>);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AdmissionConfiguration {
    api_version: String,
    kind: String,
    plugins: Vec<PluginConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PluginConfiguration {
    name: String,
    /// The path of a configuration file, relative to this file.
    path: String,
    /// Inline configuration, which takes precedence over `path`.
    configuration: Option<Value>,
}

impl PluginSettings {
    /// Reads the file named by the flag and the files that it references. Without the flag there is no configuration.
    pub fn load(config: &Config) -> Result<Self, ConfigError> {
        let Some(path) = &config.admission_control_config_file else {
            return Ok(PluginSettings::default());
        };
        Self::from_file(path).map_err(ConfigError::load(FLAG))
    }

    fn from_file(path: &Path) -> anyhow::Result<Self> {
        let file = read(path)?;
        if file.version_and_kind() == ("", "") {
            let legacy = LEGACY_FORMATS.iter().filter(|(_, key)| !file.value[key].is_null());
            let legacy: BTreeMap<_, _> = legacy.map(|(plugin, _)| ((*plugin).to_owned(), file.value.clone())).collect();
            if !legacy.is_empty() {
                return Ok(PluginSettings(legacy));
            }
        }

        let parsed: AdmissionConfiguration = file.decode_strictly().with_context(|| path.display().to_string())?;
        if parsed.kind != "AdmissionConfiguration" || !VERSIONS.contains(&parsed.api_version.as_str()) {
            let cause = format!("{}: is a {} {}", path.display(), parsed.api_version, parsed.kind);
            bail!("{cause}, not an AdmissionConfiguration of {}", VERSIONS[0]);
        }

        let mut settings = BTreeMap::new();
        for plugin in parsed.plugins {
            let configuration = match plugin.configuration {
                Some(configuration) if !configuration.is_null() => {
                    if !plugin.path.is_empty() {
                        tracing::warn!(
                            plugin = plugin.name,
                            "admission plugin has a configuration; its path is ignored"
                        );
                    }
                    configuration
                }
                _ if plugin.path.is_empty() => continue,
                _ => {
                    let resolved = path.parent().unwrap_or(Path::new("")).join(&plugin.path);
                    let file = read(&resolved).with_context(|| plugin.name.clone())?;
                    let (configuration, duplicates) = file.decode::<Value>()?;
                    check_duplicates(&plugin.name, &duplicates)?;
                    configuration
                }
            };
            if settings.insert(plugin.name.clone(), configuration).is_some() {
                bail!("{}: {} is configured twice", path.display(), plugin.name);
            }
        }
        Ok(PluginSettings(settings))
    }

    pub fn get(&self, plugin: &str) -> Option<&Value> {
        self.0.get(plugin)
    }

    /// Returns the names of the configured plugins.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

fn read(path: &Path) -> anyhow::Result<configuration::File> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    configuration::File::parse(&text).with_context(|| path.display().to_string())
}

/// Strictly decodes configuration that has one of `versions` (apiVersion and kind). `T` omits those two fields. Returns
/// the default if there is no configuration.
pub fn decode_strict<T: DeserializeOwned + Default>(
    settings: Option<&Value>,
    versions: &[(&str, &str)],
) -> anyhow::Result<T> {
    let Some(settings) = settings else { return Ok(T::default()) };
    Ok(strip_type_meta(settings, versions)?.decode_strictly()?)
}

/// Like [`decode_strict`], but only warns about unknown fields, for plugins that kube-apiserver decodes leniently.
pub fn decode_lenient<T: DeserializeOwned + Default>(
    settings: Option<&Value>,
    versions: &[(&str, &str)],
) -> anyhow::Result<T> {
    let Some(settings) = settings else { return Ok(T::default()) };
    decode_unversioned(strip_type_meta(settings, versions)?.value)
}

/// Like [`decode_lenient`], for the plugins of [`LEGACY_FORMATS`], which may share a file and need no `apiVersion`.
pub fn decode_unversioned<T: DeserializeOwned>(settings: Value) -> anyhow::Result<T> {
    let (decoded, mut unknown) = configuration::File::from(settings).decode()?;
    for expected in LEGACY_FORMATS.iter().map(|(_, key)| *key).chain(["apiVersion", "kind"]) {
        unknown.retain(|error| error.path() != expected);
    }
    if !unknown.is_empty() {
        tracing::warn!(fields = StrictError::join(&unknown), "fields of an admission plugin's settings are ignored");
    }
    Ok(decoded)
}

/// Fails for duplicate keys in a plugin's own file, unless kube-apiserver decodes that leniently.
fn check_duplicates(plugin: &str, duplicates: &[StrictError]) -> anyhow::Result<()> {
    if duplicates.is_empty() {
        return Ok(());
    }

    let duplicates = StrictError::join(duplicates);
    let is_lenient = ["EventRateLimit", "PodTolerationRestriction"].contains(&plugin)
        || LEGACY_FORMATS.iter().any(|(legacy, _)| *legacy == plugin);
    if !is_lenient {
        bail!("{plugin}: strict decoding error: {duplicates}");
    }
    tracing::warn!(plugin, "all but the last value are ignored: {duplicates}");
    Ok(())
}

/// Checks `apiVersion` and `kind`, and returns the configuration without them.
fn strip_type_meta(settings: &Value, versions: &[(&str, &str)]) -> anyhow::Result<configuration::File> {
    let mut settings = settings.clone();
    let Value::Object(fields) = &mut settings else {
        bail!("must be an object")
    };

    let mut take = |key| match fields.remove(key) {
        Some(Value::String(text)) => text,
        _ => Default::default(),
    };
    let version = take("apiVersion");
    let kind = take("kind");
    if !versions.contains(&(version.as_str(), kind.as_str())) {
        let supported: Vec<String> = versions.iter().map(|(version, kind)| format!("{version} {kind}")).collect();
        bail!("is a {:?}, not one of: {}", format!("{version} {kind}"), supported.join(", "));
    }

    Ok(configuration::File::from(settings))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_apiserver_testing::log::logged;
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    fn load(files: &[(&str, &str)]) -> Result<PluginSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let file = Some(dir.path().join(files[0].0));
        let loaded = PluginSettings::load(&Config { admission_control_config_file: file, ..Config::default() });
        loaded.map_err(|e| e.to_string().replace(&dir.path().display().to_string(), "DIR"))
    }

    const HEADER: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n";

    #[test]
    fn configuration_is_inline_or_in_relative_files() {
        let main = format!(
            "{HEADER}plugins:\n- name: A\n  configuration: {{x: 1}}\n- name: B\n  path: b.yaml\n- name: C\n- name: D\n  path: ''\n"
        );
        let settings = load(&[("main.yaml", &main), ("b.yaml", "{z: [2]}")]).unwrap();
        assert_eq!(settings.get("A"), Some(&json!({"x": 1})));
        assert_eq!(settings.get("B"), Some(&json!({"z": [2]})));
        assert_eq!(settings.get("C").or(settings.get("D")), None);

        let old = load(&[("main.yaml", "imagePolicy:\n  kubeConfigFile: /k\n")]).unwrap();
        assert_eq!(old.get("ImagePolicyWebhook"), Some(&json!({"imagePolicy": {"kubeConfigFile": "/k"}})));
        let empty = "kind: AdmissionConfiguration\r\napiVersion: apiserver.k8s.io/v1alpha1\r\nplugins:\r\n";
        assert!(load(&[("main.yaml", empty)]).unwrap().0.is_empty());
    }

    #[test]
    fn invalid_files_are_rejected() {
        let cases = [
            ("kind: Pod\napiVersion: v1\n".to_owned(), "DIR/main.yaml: is a v1 Pod, not an AdmissionConfiguration"),
            (HEADER.replace("/v1", "/v1alpha1"), "not an AdmissionConfiguration of apiserver.config.k8s.io/v1"),
            (format!("{HEADER}plugin: []\n"), "unknown field \"plugin\""),
            (format!("{HEADER}plugins: [{{name: A, path: none.yaml}}]\n"), "A: cannot read DIR/none.yaml"),
            (
                format!("{HEADER}plugins: [{{name: A, configuration: {{}}}}, {{name: A, configuration: {{}}}}]\n"),
                "A is configured twice",
            ),
        ];
        for (text, part) in cases {
            let error = load(&[("main.yaml", &text)]).unwrap_err();
            assert!(error.starts_with("--admission-control-config-file: ") && error.contains(part), "{error}");
        }
    }

    #[test]
    fn only_a_lenient_plugin_may_have_duplicate_keys() {
        let with_duplicates = |plugin: &str| {
            let main = format!("{HEADER}plugins: [{{name: {plugin}, path: own.yaml}}]");
            load(&[("main.yaml", &main), ("own.yaml", "a: 1\na: 2")])
        };
        assert!(
            with_duplicates("PodSecurity")
                .unwrap_err()
                .contains("PodSecurity: strict decoding error")
        );
        assert_eq!(with_duplicates("EventRateLimit").unwrap().get("EventRateLimit"), Some(&json!({"a": 2})));
    }

    #[test]
    fn versions_are_checked() {
        #[derive(Debug, Default, Deserialize, PartialEq)]
        struct TestConfiguration {
            x: i32,
        }

        let read = |settings: Value| decode_strict::<TestConfiguration>(Some(&settings), &[("a/v1", "K")]);
        assert_eq!(decode_strict::<TestConfiguration>(None, &[]).unwrap(), TestConfiguration { x: 0 });
        assert_eq!(read(json!({"apiVersion": "a/v1", "kind": "K", "x": 3})).unwrap(), TestConfiguration { x: 3 });

        for (bad, expected) in [
            (json!({"apiVersion": "a/v2", "kind": "K", "x": 3}), "not one of: a/v1 K"),
            (json!([]), "must be an object"),
            (json!({"apiVersion": "a/v1", "kind": "K", "x": 3, "y": 1}), "strict decoding error"),
        ] {
            let error = read(bad).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }

        let lenient = |settings: Value| decode_lenient::<TestConfiguration>(Some(&settings), &[("a/v1", "K")]);
        assert_eq!(
            lenient(json!({"apiVersion": "a/v1", "kind": "K", "x": 3, "y": 1})).unwrap(),
            TestConfiguration { x: 3 }
        );

        let error = lenient(json!({"apiVersion": "a/v2", "kind": "K", "x": 3}))
            .unwrap_err()
            .to_string();
        assert!(error.contains("not one of: a/v1 K"), "{error}");
    }

    #[test]
    fn every_field_has_an_effect() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admission.yaml");
        std::fs::write(directory.path().join("b.yaml"), "b: 1").unwrap();

        let example = "{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration,
            plugins: [{name: A, configuration: {a: 1}}, {name: B, path: b.yaml}]}";
        let config = Config {
            admission_control_config_file: Some(path.clone()),
            ..Config::default()
        };
        assert_fields_have_effects(&shape::<AdmissionConfiguration>(), &[example], |document| {
            std::fs::write(&path, document.to_string()).unwrap();
            Some(format!("{:?}", PluginSettings::load(&config).ok()?))
        });
    }

    /// Builds a chain of one plugin.
    fn start(plugin: &str, settings: &Value) -> Result<(), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let plugins = json!([{"name": plugin, "configuration": settings}]);
        let document = json!({"apiVersion": VERSIONS[0], "kind": "AdmissionConfiguration", "plugins": plugins});
        std::fs::write(file.path(), document.to_string()).unwrap();

        let config = Config {
            admission_control: Some(vec![plugin.to_owned()]),
            admission_control_config_file: Some(file.path().to_owned()),
            ..Config::default()
        };
        crate::Chain::from_config(&config).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn settings_that_kube_apiserver_refuses_are_refused() {
        let quota = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "ResourceQuotaConfiguration", "limitedResources": [{}]});
        let tolerations = json!({"apiVersion": "podtolerationrestriction.admission.k8s.io/v1alpha1", "kind": "Configuration", "whitelist": [{"operator": "Near"}]});
        let security = json!({"apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration", "exemptions": {"namespaces": ["kube-*"]}});
        let webhook =
            json!({"apiVersion": VERSIONS[0], "kind": "WebhookAdmissionConfiguration", "kubeConfigFile": "a"});

        for (plugin, settings, reason) in [
            ("ResourceQuota", quota, "limitedResources[0].resource: Required value"),
            ("PodTolerationRestriction", tolerations, "whitelist[0].operator"),
            ("PodSecurity", security, "\"kube-*\" is not a valid name"),
            ("ValidatingAdmissionWebhook", webhook, "must be an absolute path"),
            ("EventRateLimit", Value::Null, "limits: Invalid value: must not be empty"),
        ] {
            let error = start(plugin, &settings).unwrap_err();
            assert!(error.contains(reason), "{plugin}: {error}");
        }
    }

    #[test]
    fn ignored_settings_get_a_warning() {
        for (plugin, settings, warning) in [
            ("PodNodeSelector", json!({"podNodeSelectorConfig": {}}), "podNodeSelectorConfig"),
            ("NodeRestriction", json!({}), "takes no configuration"),
        ] {
            let (started, log) = logged(|| start(plugin, &settings));
            assert!(started.is_ok() && log.contains(warning), "{plugin}: {log}");
        }
    }
}
